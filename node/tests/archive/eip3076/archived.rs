//! The same through a database: what the exporter writes, batch by batch, each confirmed by the
//! cluster's mark, is what an export reads back.

use super::{assert_nothing_is_lost, assert_same_verdicts, play, rows_of, vectors};
use crate::support::DEADLINE;
use consigner_postgres::archive::{
    Archive, ArchiveDb, ChannelBinding, PasswordSource, Roles, ServerProof, migrate,
};
use consigner_raft::Committer;
use consigner_rules::{ArchiveCursor, ArchiveRow, Command, Outcome, State};
use consigner_testkit::postgres::{OWNER, PASSWORD, Postgres, READER, WRITER};

/// Entries per batch, and rows read at a time: few, so that there are many batches and many
/// readings.
const AT_ONCE: usize = 24;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Postgres and the test vectors"]
async fn what_postgres_holds_leads_to_the_same_verdicts_elsewhere() {
    let vectors = vectors::load();
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(dir.path());
    let database = postgres.archive("vectors");

    let played = play(&vectors).await;
    let rows = rows_of(played.cluster());

    let roles = Roles {
        writer: Some(WRITER.to_owned()),
        reader: Some(READER.to_owned()),
    };
    migrate::apply(&mut connect(&postgres, OWNER, database).await, &roles)
        .await
        .unwrap();

    write(
        &mut connect(&postgres, WRITER, database).await,
        played.cluster(),
        &rows,
    )
    .await;

    let archived = read(
        &mut connect(&postgres, READER, database).await,
        played.cluster(),
    )
    .await;
    assert_eq!(archived, rows);

    assert_nothing_is_lost(&vectors, &played, &archived);
    assert_same_verdicts(&vectors, &played, &archived).await;
}

async fn connect(postgres: &Postgres, role: &str, database: &str) -> Archive {
    let password = postgres.path("archive-password");
    std::fs::copy(postgres.path("password"), &password).unwrap();
    assert_eq!(std::fs::read_to_string(&password).unwrap(), PASSWORD);

    let identity = Some((
        postgres.path(&format!("{role}.pem")),
        postgres.path(&format!("{role}-key.pem")),
    ));
    let archive = ArchiveDb {
        url: postgres.url(role, database),
        password: PasswordSource::File(password),
        server: ServerProof::Tls {
            ca: postgres.path("ca.pem"),
            identity,
        },
        channel_binding: ChannelBinding::Require,
        deadline: DEADLINE,
        application: "consigner archive vectors",
    };
    archive.connect().await.unwrap()
}

/// As the exporter does: rows and link are durable in the database before the cluster's mark moves.
async fn write(archive: &mut Archive, cluster: &Committer, rows: &[ArchiveRow]) {
    archive.check_schema().await.unwrap();
    let identity = cluster.read(|state| state.identity().cloned()).unwrap();
    let archived = archive.register_cluster(&identity).await.unwrap();
    assert_eq!(archive.head(&archived).await.unwrap(), None);

    let mut mark = ArchiveCursor::begin(&identity.cluster_id);
    let entries: Vec<&[ArchiveRow]> = rows
        .chunk_by(|left, right| left.index == right.index)
        .collect();
    for entries in entries.chunks(AT_ONCE) {
        let (batch, before) = (entries.concat(), mark);
        batch.iter().for_each(|row| mark.add(row));
        let written = archive
            .write(&archived, &before, &batch, &mark, cluster.node_id())
            .await
            .unwrap();
        assert_eq!(written, batch.len() as u64);

        let advance = Command::AdvanceArchive {
            after: before.index,
            mark,
        };
        assert_eq!(
            cluster.propose(vec![advance], DEADLINE).await.unwrap(),
            [Outcome::ArchiveAdvanced]
        );
    }

    assert_eq!(archive.head(&archived).await.unwrap(), Some(mark));
    assert_eq!(
        cluster.read(|state: &State| state.archive_cursor().copied()),
        Some(mark)
    );
    assert_eq!(mark.rows, rows.len() as u64);
}

/// Everything up to the cluster's mark.
async fn read(archive: &mut Archive, cluster: &Committer) -> Vec<ArchiveRow> {
    let (cluster_id, mark) = cluster.read(|state| {
        (
            state.identity().unwrap().cluster_id,
            *state.archive_cursor().unwrap(),
        )
    });

    let clusters = archive.clusters().await.unwrap();
    let archived = clusters
        .into_iter()
        .find(|archived| archived.cluster_id == cluster_id)
        .unwrap();

    let (mut rows, mut after): (Vec<ArchiveRow>, u64) = (Vec::new(), 0);
    loop {
        let page = archive
            .rows_after(&archived, after, mark.index, AT_ONCE)
            .await
            .unwrap();
        let Some(last) = page.last() else { return rows };
        after = last.index;
        rows.extend(page);
    }
}
