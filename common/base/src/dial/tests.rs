use super::*;
use std::sync::mpsc;

const LIVE: u16 = 1;
const DROPS_PACKETS: u16 = 2;
const REFUSES: u16 = 3;
const UNREACHABLE: u16 = 4;

/// A name whose lookups each wait for an answer from the test, and fail once the sender is dropped.
fn name() -> (Arc<HostEntry>, mpsc::Sender<Vec<u16>>) {
    let (sender, answers) = mpsc::channel::<Vec<u16>>();
    let answers = Mutex::new(answers);
    let name = HostEntry::new(move || {
        let ports = answers.lock().recv().map_err(io::Error::other)?;
        Ok(ports
            .into_iter()
            .map(|port| ([127, 0, 0, 1], port).into())
            .collect())
    });
    (name, sender)
}

async fn simulated_connect(address: SocketAddr) -> io::Result<u16> {
    match address.port() {
        DROPS_PACKETS => std::future::pending().await,
        REFUSES => Err(io::ErrorKind::ConnectionRefused.into()),
        UNREACHABLE => Err(io::ErrorKind::NetworkUnreachable.into()),
        port => Ok(port),
    }
}

async fn connect(name: &Arc<HostEntry>) -> io::Result<u16> {
    timeout(2 * LOOKUP_TIMEOUT, name.connect(simulated_connect)).await?
}

#[tokio::test]
async fn dead_addresses_are_passed_over_and_the_live_one_is_then_tried_first() {
    let (name, answers) = name();
    answers.send(vec![DROPS_PACKETS, REFUSES, LIVE]).unwrap();

    assert_eq!(connect(&name).await.unwrap(), LIVE);
    assert_eq!(name.addresses()[0].port(), LIVE);
}

#[tokio::test]
async fn a_known_name_needs_no_name_server() {
    let (name, answers) = name();
    answers.send(vec![LIVE]).unwrap();
    name.resolve().await.unwrap();

    assert_eq!(
        connect(&name).await.unwrap(),
        LIVE,
        "while the lookup hangs"
    );

    drop(answers);
    name.start_lookup().unwrap().done.await.unwrap_err();
    assert_eq!(connect(&name).await.unwrap(), LIVE, "after it has failed");
}

#[tokio::test]
async fn a_slow_lookup_finds_a_moved_host_within_the_same_attempt() {
    let (name, answers) = name();
    answers.send(vec![DROPS_PACKETS]).unwrap();
    name.resolve().await.unwrap();

    let connecting = name.connect(|address| {
        answers.send(vec![LIVE]).unwrap();
        simulated_connect(address)
    });
    assert_eq!(
        timeout(LOOKUP_TIMEOUT, connecting).await.unwrap().unwrap(),
        LIVE
    );
}

#[tokio::test]
async fn a_refusal_is_reported_in_either_order() {
    for ports in [[REFUSES, UNREACHABLE], [UNREACHABLE, REFUSES]] {
        let (name, answers) = name();
        answers.send(ports.to_vec()).unwrap();

        assert_eq!(
            connect(&name).await.unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
    }
}

#[tokio::test]
async fn a_failed_lookup_is_reported_as_such() {
    let (name, _) = name();
    let error = connect(&name).await.unwrap_err().to_string();
    assert!(error.starts_with("the name does not resolve"), "{error}");
}

#[test]
fn an_outage_of_dns_does_not_prove_that_a_name_is_gone() {
    assert_eq!(
        lookup_error("Name or service not known").kind(),
        io::ErrorKind::NotFound
    );
    assert_eq!(
        lookup_error("Temporary failure in name resolution").kind(),
        io::ErrorKind::Other
    );
}

#[tokio::test]
async fn the_first_lookup_does_not_count_towards_a_timeout() {
    let (name, answers) = name();
    let answer_late = async {
        assert_eq!(
            timeout_without_lookups(Duration::from_millis(20), std::future::pending::<()>()).await,
            None
        );
        answers.send(vec![LIVE]).unwrap();
    };

    let (connected, ()) = tokio::join!(
        timeout_without_lookups(Duration::ZERO, connect(&name)),
        answer_late
    );

    assert_eq!(connected.unwrap().unwrap(), LIVE);
}
