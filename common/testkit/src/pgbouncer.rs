//! A PgBouncer in front of a test's Postgres: TLS with verified certificates on both sides,
//! transaction pooling, SCRAM.

use crate::need;
use crate::ports::reserve_port;
use crate::postgres::{self, PASSWORD, Postgres, ServerCertificate};
use crate::server::Server;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// A running pooler for the sessions of one role. It presents that role's certificate to Postgres.
pub struct PgBouncer {
    _server: Server,
    role: String,
    /// Its port on 127.0.0.1.
    pub port: u16,
}

impl PgBouncer {
    /// Starts a pooler, for a test that needs one. `role` must have a certificate and [`PASSWORD`].
    pub fn start(postgres: &Postgres, role: &str) -> Self {
        Self::start_program(&need::program("pgbouncer"), postgres, role)
    }

    /// Like [`Self::start`], with a program that the caller has found.
    pub fn start_program(program: &Path, postgres: &Postgres, role: &str) -> Self {
        let dir = postgres.path(&format!("pgbouncer-{role}"));
        std::fs::create_dir_all(&dir).unwrap();
        postgres::give(&dir, postgres.user());

        let name = format!("pgbouncer-{role}/server");
        postgres.issue_server(&name, ServerCertificate::Right);
        for file in [format!("{role}.pem"), format!("{role}-key.pem")] {
            std::fs::copy(postgres.path(&file), dir.join(&file)).unwrap();
        }
        for entry in std::fs::read_dir(&dir).unwrap() {
            postgres::give(&entry.unwrap().path(), postgres.user());
        }

        let port = reserve_port();
        configure(postgres, &dir, role, port);
        let server = Server::start(
            postgres::as_user(program, postgres.user()).arg(dir.join("pgbouncer.ini")),
            port,
        );

        Self {
            _server: server,
            role: role.to_owned(),
            port,
        }
    }

    /// `postgres://ROLE@localhost:PORT/DATABASE`.
    pub fn url(&self, database: &str) -> String {
        format!(
            "postgres://{}@localhost:{}/{database}",
            self.role, self.port
        )
    }
}

fn configure(postgres: &Postgres, dir: &Path, role: &str, port: u16) {
    let (pooler_dir, ca) = (dir.display(), postgres.path("ca.pem"));
    let settings = format!(
        "[databases]\n* = host=localhost port={server}\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = scram-sha-256\nauth_file = {pooler_dir}/users.txt\n\
         pool_mode = transaction\ndefault_pool_size = 4\nserver_login_retry = 1\nquery_wait_timeout = 5\n\
         client_tls_sslmode = verify-full\nclient_tls_ca_file = {ca}\n\
         client_tls_cert_file = {pooler_dir}/server.pem\nclient_tls_key_file = {pooler_dir}/server-key.pem\n\
         server_tls_sslmode = verify-full\nserver_tls_ca_file = {ca}\n\
         server_tls_cert_file = {pooler_dir}/{role}.pem\nserver_tls_key_file = {pooler_dir}/{role}-key.pem\n\
         pidfile = {pooler_dir}/pid-{port}\n",
        server = postgres.port,
        ca = ca.display()
    );
    let users = format!("\"{role}\" \"{PASSWORD}\"\n");

    for (file, text) in [("pgbouncer.ini", settings), ("users.txt", users)] {
        let file = dir.join(file);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o600)).unwrap();
        postgres::give(&file, postgres.user());
    }
}
