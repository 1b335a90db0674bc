//! Migrates the tables to this binary's version, and grants the writer and the reader their rights.
//!
//! Forward only: no row is ever dropped or rewritten. Everything runs in one transaction under a
//! lock, so concurrent migrations are safe. The writer may read and insert, the reader may read,
//! and neither may do anything else.

use consigner_rules::command::ClusterIdentity;
use consigner_rules::primitives::ClusterId;
use tokio_postgres::types::Type;

pub use super::migrations::Migration;
use super::migrations::{MIGRATIONS, VERSION, VIEW_SCHEMAS};
use super::project::Table;
use super::session::{Transaction, column};
use super::{Archive, ArchiveError, ArchivedCluster, ErrorKind, clusters};

const LOCK: &str = "SELECT pg_advisory_xact_lock(1129206599, -2)";

/// Queries the catalog directly: `to_regclass` may have cached that a table is missing, even after
/// taking the lock.
const SCHEMA_EXISTS: &str =
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n
    ON n.oid = c.relnamespace WHERE n.nspname = 'consigner' AND c.relname = 'schema_version')";

const MISSING_TABLES: &str = "SELECT name FROM unnest($1::text[]) AS name WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class c
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = 'consigner' AND c.relname = name)";

const APPLIED: &str = "SELECT version, checksum FROM consigner.schema_version ORDER BY version";

const RECORD: &str =
    "INSERT INTO consigner.schema_version (version, name, checksum) VALUES ($1, $2, $3)";

const GRANTED: &str = "SELECT role, writes FROM consigner.granted ORDER BY role";

const GRANT: &str = "INSERT INTO consigner.granted (role, writes) VALUES ($1, $2)
    ON CONFLICT (role) DO UPDATE SET writes = excluded.writes";

/// Whether each role exists, and whether it has all rights of the current role or may write to
/// every table.
const ROLES: &str = "SELECT r.name, p.rolname IS NOT NULL, coalesce(pg_has_role(p.oid, current_user, 'MEMBER')
        OR EXISTS (SELECT FROM pg_roles w WHERE w.rolname = 'pg_write_all_data' AND pg_has_role(p.oid, w.oid, 'MEMBER')),
        false)
    FROM unnest($1::text[]) AS r (name) LEFT JOIN pg_roles p ON p.rolname = r.name";

const MAY_CREATE: &str = "SELECT has_database_privilege(current_database(), 'CREATE')";

/// Removes what `DROP SCHEMA consigner CASCADE` leaves behind. Without `CASCADE` it fails if
/// anything else is there.
const DROP_REMAINS: &str =
    "DROP FUNCTION IF EXISTS consigner_view.unsigned(bigint), consigner_view.at(bigint);
    DROP VIEW IF EXISTS web3signer.database_version;
    DROP SCHEMA IF EXISTS consigner_view, web3signer";

/// The tables other than those in [`Table::ALL`].
const OTHER_TABLES: [&str; 5] = ["clusters", "validators", "batches", "gaps", "baselines"];

/// The tables that every role with any right may read.
const METADATA_TABLES: [&str; 2] = ["schema_version", "granted"];

/// The roles to grant rights to. A role that is not named keeps its earlier rights.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Roles {
    /// The role of the nodes: may read and insert.
    pub writer: Option<String>,
    /// The read-only role.
    pub reader: Option<String>,
}

/// The steps of a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The version found; 0: no tables.
    pub found: i32,
    /// The version of this binary.
    pub needed: i32,
    /// The migrations that are missing, with their statements.
    pub steps: Vec<Migration>,
    /// The statements that grant rights.
    pub grants: Vec<String>,
    /// The roles that get them, and whether they may insert.
    pub roles: Vec<(String, bool)>,
}

impl Archive {
    /// Fails unless the tables are those that this binary knows.
    pub async fn check_schema(&mut self) -> Result<(), ArchiveError> {
        let version = schema_version(&self.begin("report its schema version").await?).await?;
        let problem = match version {
            VERSION => return Ok(()),
            0 => "the database has no archive schema".to_owned(),
            older => format!(
                "the archive has schema version {older}, but this binary needs version {VERSION}"
            ),
        };
        Err(ErrorKind::Schema.error(format!("{problem}; run `consigner archive migrate`")))
    }

    /// Like [`Archive::check_schema`], but creates the tables in a database that has none. Existing
    /// tables are never upgraded, because that would lock out the nodes with an older binary.
    pub async fn ensure_schema(&mut self) -> Result<(), ArchiveError> {
        let version = schema_version(&self.begin("report its schema version").await?).await?;
        if version > 0 {
            return self.check_schema().await;
        }

        let may_create: bool = self
            .begin("report this role's privileges")
            .await?
            .value(MAY_CREATE, &[])
            .await?;
        if !may_create {
            return Err(ErrorKind::Schema.error(
                "the database has no archive schema, and this role may not create the schema. \
                 Either restore a backup, run `consigner archive migrate` as the owner, or GRANT \
                 CREATE ON DATABASE to this role",
            ));
        }

        apply(self, &Roles::default()).await?;
        tracing::warn!(
            // Released log filters name this target.
            target: "consigner_storage::archive::migrate",
            "the database had no archive schema; the schema was created, and belongs to the role \
             of the nodes"
        );
        Ok(())
    }
}

/// Returns what [`apply`] would do.
pub async fn plan(archive: &mut Archive, roles: &Roles) -> Result<Plan, ArchiveError> {
    build_plan(&archive.begin("plan a migration").await?, roles).await
}

/// Applies the missing migrations and grants, all or nothing, and returns what they were.
pub async fn apply(archive: &mut Archive, roles: &Roles) -> Result<Plan, ArchiveError> {
    let transaction = archive.begin("migrate").await?;
    transaction.query(LOCK, &[]).await?;
    let plan = build_plan(&transaction, roles).await?;

    if plan.found == 0 {
        transaction.script(DROP_REMAINS).await?;
    }

    for step in &plan.steps {
        transaction.script(step.sql).await?;
        let checksum = step.checksum();
        let record = [
            (&step.version as _, Type::INT4),
            (&step.name as _, Type::TEXT),
            (&checksum as _, Type::BYTEA),
        ];
        transaction.query(RECORD, &record).await?;
    }

    for grant in &plan.grants {
        transaction.script(grant).await?;
    }
    for (role, writes) in &plan.roles {
        transaction
            .query(GRANT, &[(role as _, Type::TEXT), (writes as _, Type::BOOL)])
            .await?;
    }

    transaction.commit().await?;
    Ok(plan)
}

/// Lets a restored cluster write to this archive beside the clusters that it replaces.
pub async fn adopt(
    archive: &mut Archive,
    cluster: &ClusterId,
) -> Result<ArchivedCluster, ArchiveError> {
    let transaction = archive.begin("adopt a cluster").await?;
    transaction.query(clusters::LOCK, &[]).await?;

    let known = clusters::list_clusters(&transaction).await?;
    if let Some(existing) = known.iter().find(|known| known.cluster_id == *cluster) {
        return Ok(existing.clone());
    }

    let Some(first) = known.first() else {
        let message = "nothing to adopt: the archive holds no cluster yet, and the first cluster registers \
             itself";
        return Err(ErrorKind::Foreign.error(message));
    };

    let identity = ClusterIdentity {
        cluster_id: *cluster,
        network: first.network.clone(),
        genesis_validators_root: first.genesis_validators_root,
    };
    clusters::insert(transaction, &identity, true).await
}

async fn build_plan(transaction: &Transaction<'_>, roles: &Roles) -> Result<Plan, ArchiveError> {
    let found = schema_version(transaction).await?;
    let steps = MIGRATIONS
        .iter()
        .filter(|migration| migration.version > found)
        .copied()
        .collect();

    let mut grantees: Vec<(String, bool)> = Vec::new();
    if found > 0 {
        for row in transaction.query(GRANTED, &[]).await? {
            grantees.push((column(&row, 0)?, column(&row, 1)?));
        }
    }

    for (role, writes) in [(&roles.reader, false), (&roles.writer, true)] {
        if let Some(role) = role {
            grantees.retain(|(known, _)| known != role);
            grantees.push((role.clone(), writes));
        }
    }

    check_roles(transaction, &grantees).await?;
    let grants = grantees
        .iter()
        .flat_map(|(role, writes)| grant_statements(role, *writes))
        .collect();

    Ok(Plan {
        found,
        needed: VERSION,
        steps,
        grants,
        roles: grantees,
    })
}

/// The schema version; 0 if there are no tables. Fails if they do not match this binary's
/// migrations.
async fn schema_version(transaction: &Transaction<'_>) -> Result<i32, ArchiveError> {
    if !transaction.value::<bool>(SCHEMA_EXISTS, &[]).await? {
        return Ok(0);
    }

    let mut newest = 0;
    for row in transaction.query(APPLIED, &[]).await? {
        newest = column(&row, 0)?;
        let checksum: &[u8] = column(&row, 1)?;
        let differs_from_binary = MIGRATIONS
            .iter()
            .any(|migration| migration.version == newest && migration.checksum() != checksum);
        if differs_from_binary {
            let message =
                format!("migration {newest} of the archive differs from the one in this binary");
            return Err(ErrorKind::Schema.error(message));
        }
    }

    if newest > VERSION {
        let message = format!(
            "the archive has schema version {newest}, but this binary supports only versions up \
             to {VERSION}; run a newer binary"
        );
        return Err(ErrorKind::Schema.error(message));
    }

    if newest == VERSION {
        check_tables(transaction).await?;
    }

    Ok(newest)
}

/// Fails if a table is missing. A dropped table has lost its rows, and no migration can bring them
/// back.
async fn check_tables(transaction: &Transaction<'_>) -> Result<(), ArchiveError> {
    let tables = [Table::ALL.map(Table::name).as_slice(), &OTHER_TABLES].concat();
    let absent = transaction
        .query(MISSING_TABLES, &[(&tables, Type::TEXT_ARRAY)])
        .await?;

    let describe_missing = |row| {
        Ok(format!(
            "table consigner.{} is missing",
            column::<&str>(row, 0)?
        ))
    };
    let absent = absent
        .iter()
        .map(describe_missing)
        .collect::<Result<Vec<_>, ArchiveError>>()?;

    if absent.is_empty() {
        Ok(())
    } else {
        Err(ArchiveError::damaged(&absent.join(", ")))
    }
}

async fn check_roles(
    transaction: &Transaction<'_>,
    grantees: &[(String, bool)],
) -> Result<(), ArchiveError> {
    let names: Vec<&str> = grantees.iter().map(|(role, _)| role.as_str()).collect();
    for row in transaction
        .query(ROLES, &[(&names, Type::TEXT_ARRAY)])
        .await?
    {
        let role: String = column(&row, 0)?;
        let exists: bool = column(&row, 1)?;
        let is_too_powerful: bool = column(&row, 2)?;

        if !exists {
            return Err(ErrorKind::Schema.error(format!(
                "the database has no role \"{role}\"; create it first, as superuser: CREATE ROLE {} LOGIN PASSWORD '...'",
                quoted(&role)
            )));
        }
        if is_too_powerful {
            return Err(ErrorKind::Schema.error(format!(
                "the role \"{role}\" owns the archive's tables, or is a superuser or a member of \
                 pg_write_all_data, so its access cannot be restricted. Choose a role without \
                 privileges"
            )));
        }
    }

    Ok(())
}

/// Grants exactly these rights: the role's earlier ones are revoked first.
fn grant_statements(role: &str, writes: bool) -> Vec<String> {
    let role = quoted(role);
    let qualified_list = |tables: &[&str]| {
        tables
            .iter()
            .map(|table| format!("consigner.{table}"))
            .collect::<Vec<_>>()
            .join(", ")
    };
    let row_tables = Table::ALL.map(Table::name);
    let tables = [row_tables.as_slice(), &OTHER_TABLES].concat();

    let mut statements: Vec<String> = Vec::new();
    for schema in ["consigner"].iter().chain(VIEW_SCHEMAS) {
        statements.push(format!("REVOKE ALL ON SCHEMA {schema} FROM {role}"));
        statements.push(format!(
            "REVOKE ALL ON ALL TABLES IN SCHEMA {schema} FROM {role}"
        ));
    }

    statements.extend([
        format!("REVOKE ALL ON FUNCTION consigner.ensure_partitions(bigint) FROM {role}"),
        format!("GRANT USAGE ON SCHEMA consigner TO {role}"),
        format!(
            "GRANT SELECT ON {}, {} TO {role}",
            qualified_list(&tables),
            qualified_list(&METADATA_TABLES)
        ),
    ]);

    if writes {
        statements.push(format!(
            "GRANT INSERT ON {} TO {role}",
            qualified_list(&tables)
        ));
        statements.push(format!(
            "GRANT EXECUTE ON FUNCTION consigner.ensure_partitions(bigint) TO {role}"
        ));
    }

    for schema in VIEW_SCHEMAS {
        statements.push(format!("GRANT USAGE ON SCHEMA {schema} TO {role}"));
        statements.push(format!(
            "GRANT SELECT ON ALL TABLES IN SCHEMA {schema} TO {role}"
        ));
    }

    statements
}

/// Quotes an SQL identifier.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
