//! A principal is whoever has a certificate: a node's listener, a client, the balancer or an administrator.
//! This module says which CA issues that certificate, and where its files are stored.

use crate::certs::{Subject, Usage};
use crate::plan::{BALANCER_NAME, Node, Plan};
use consigner_wire::THRESHOLD_MARK;

/// The file names of the revocation lists: `API_CRL` for the clients' and administrators' CAs,
/// `PEER_CRL` for the nodes' CA. Both are stored in `ca` and in each node's `tls` folder.
pub const API_CRL: &str = "api-crl.pem";
pub const PEER_CRL: &str = "peer-crl.pem";

/// The CA of one group of principals. Each group has its own, so that no certificate is accepted by a
/// listener for another group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ca {
    Nodes,
    Clients,
    Admins,
}

impl Ca {
    pub const ALL: [Self; 3] = [Self::Nodes, Self::Clients, Self::Admins];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Nodes => "nodes",
            Self::Clients => "clients",
            Self::Admins => "admins",
        }
    }

    pub fn cert_file(self) -> String {
        format!("ca/{}.pem", self.name())
    }

    pub fn key_file(self) -> String {
        format!("ca/{}.key", self.name())
    }

    /// Certificate and key of the CA that is about to replace this one.
    pub fn next_files(self) -> [String; 2] {
        ["pem", "key"].map(|ending| format!("ca/{}-next.{ending}", self.name()))
    }

    /// Certificate and key of the CA that this one has replaced, until it is dropped.
    pub fn previous_files(self) -> [String; 2] {
        ["pem", "key"].map(|ending| format!("ca/{}-previous.{ending}", self.name()))
    }
}

/// A file that holds key and certificate together.
#[derive(Debug)]
pub enum Bundle {
    Pem { file: String },
    Pkcs12 { file: String, password_file: String },
}

/// One key and its certificate. All paths are relative to the directory.
#[derive(Debug)]
pub struct Principal {
    /// The file name, without extension, of the certificate request and of the signed certificate.
    pub stem: String,
    pub subject: Subject,
    pub issuer: Ca,
    pub cert_file: String,
    pub key_file: String,
    pub bundle: Option<Bundle>,
    /// The CAs that the principal trusts to verify the other side, each with the path of the principal's
    /// copy.
    pub trusts: Vec<(Ca, String)>,
}

impl Principal {
    pub fn all(plan: &Plan) -> Vec<Self> {
        let nodes = plan.nodes.iter().flat_map(|node| Self::of_node(plan, node));
        let clients = plan.active_clients().map(|name| Self::client(name));
        let admins = plan.active_admins().map(|name| Self::admin(plan, name));
        nodes
            .chain(clients)
            .chain(admins)
            .chain([Self::balancer()])
            .collect()
    }

    /// The principals that `plan` has and `other` has not.
    pub fn only_in(plan: &Plan, other: &Plan) -> Vec<Self> {
        let staying = Self::all(other);
        Self::all(plan)
            .into_iter()
            .filter(|principal| !staying.iter().any(|other| other.stem == principal.stem))
            .collect()
    }

    /// A node's two principals. The API and the peer listener each have their own key, and only the
    /// peer certificate can be used to call other nodes.
    pub fn of_node(plan: &Plan, node: &Node) -> [Self; 2] {
        let name = node.name();
        let listener = |listener: &str, subject, trusts: &[Ca]| Self {
            stem: format!("{name}-{listener}"),
            subject,
            issuer: Ca::Nodes,
            cert_file: format!("{name}/tls/{name}-{listener}.pem"),
            key_file: format!("{name}/tls/{name}-{listener}.key"),
            bundle: None,
            trusts: trusts
                .iter()
                .map(|ca| (*ca, format!("{name}/tls/{}-ca.pem", ca.name())))
                .collect(),
        };

        let api = Subject {
            hosts: plan.api_hosts(node),
            usage: Usage::Server,
            ..Subject::client(&api_name(node))
        };
        let peer = Subject {
            hosts: vec![node.host.name.clone()],
            usage: Usage::Peer,
            ..Subject::client(&name)
        };

        [
            listener("api", api, &[Ca::Clients, Ca::Admins]),
            listener("peer", peer, &[Ca::Nodes]),
        ]
    }

    pub fn client(name: &str) -> Self {
        Self::caller(
            &format!("client-{name}"),
            &format!("clients/{name}"),
            name,
            Ca::Clients,
        )
    }

    pub fn admin(plan: &Plan, name: &str) -> Self {
        let stem = if name == plan.admin {
            "admin".to_owned()
        } else {
            format!("admin-{name}")
        };

        let mut admin = Self::caller(&stem, &plan.admin_folder(name), name, Ca::Admins);
        if plan.has_threshold_keys {
            admin.subject.uris.push(THRESHOLD_MARK.to_owned());
        }
        admin
    }

    fn caller(stem: &str, folder: &str, name: &str, issuer: Ca) -> Self {
        let file = format!("{folder}/identity.p12");
        Self {
            stem: stem.to_owned(),
            subject: Subject::client(name),
            issuer,
            cert_file: format!("{folder}/cert.pem"),
            key_file: format!("{folder}/key.pem"),
            bundle: Some(Bundle::Pkcs12 {
                file,
                password_file: format!("{folder}/identity.password"),
            }),
            trusts: vec![(Ca::Nodes, format!("{folder}/ca.pem"))],
        }
    }

    pub fn balancer() -> Self {
        Self {
            stem: BALANCER_NAME.to_owned(),
            subject: Subject::client(BALANCER_NAME),
            issuer: Ca::Clients,
            cert_file: "haproxy/consigner/cert.pem".to_owned(),
            key_file: "haproxy/consigner/key.pem".to_owned(),
            bundle: Some(Bundle::Pem {
                file: "haproxy/consigner/health.pem".to_owned(),
            }),
            trusts: vec![(Ca::Nodes, "haproxy/consigner/ca.pem".to_owned())],
        }
    }

    /// Whether a name given by the operator refers to this principal. A node's name matches both of
    /// the node's certificates.
    pub fn matches_name(&self, name: &str) -> bool {
        self.subject.name == name
            || (self.issuer == Ca::Nodes && self.subject.name == format!("{name}-api"))
    }

    /// The path of the principal's copy of the certificate of `ca`, if the principal trusts that CA.
    pub fn trust_file_for(&self, ca: Ca) -> Option<&str> {
        self.trusts
            .iter()
            .find(|(trusted, _)| *trusted == ca)
            .map(|(_, copy)| copy.as_str())
    }

    /// All of the principal's files.
    pub fn files(&self) -> Vec<String> {
        let mut files = vec![self.cert_file.clone(), self.key_file.clone()];
        match &self.bundle {
            Some(Bundle::Pem { file }) => files.push(file.clone()),
            Some(Bundle::Pkcs12 {
                file,
                password_file,
            }) => files.extend([file.clone(), password_file.clone()]),
            None => {}
        }
        files.extend(self.trusts.iter().map(|(_, copy)| copy.clone()));
        files
    }

    pub fn request_file(&self) -> String {
        format!("requests/{}.csr", self.stem)
    }

    /// Where the operator puts the signed certificate.
    pub fn signed_file(&self) -> String {
        format!("requests/{}.pem", self.stem)
    }

    /// A label for messages: the stem, followed by the host if there is one.
    pub fn title(&self) -> String {
        self.subject.hosts.first().map_or_else(
            || self.stem.clone(),
            |host| format!("{} ({host})", self.stem),
        )
    }
}

/// The common name of a node's API certificate. It differs from the peer certificate's, because
/// many CAs issue only one certificate per name.
pub fn api_name(node: &Node) -> String {
    format!("{}-api", node.name())
}
