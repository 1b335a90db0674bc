use super::*;
use consigner_rules::primitives::RequestId;
use consigner_rules::{PublicKey, Root};

fn job(duty: AgreedDuty, waiting: &Arc<Semaphore>) -> (Job, oneshot::Receiver<Agreed>) {
    let (reply, replied) = oneshot::channel();
    let command = Command::Sign(intent(duty, 20));
    let size = Size::of(&command);
    let permit = Arc::clone(waiting).try_acquire_owned().unwrap();
    (
        Job {
            commands: vec![command],
            size,
            reply,
            _waiting: permit,
        },
        replied,
    )
}

fn intent(duty: AgreedDuty, name: usize) -> SignIntent {
    SignIntent {
        request_id: RequestId([255; 16]),
        public_key: PublicKey([255; 48]),
        duty,
        signing_root: Root([255; 32]),
        peer: "x".repeat(name),
        policy_version: u64::MAX,
    }
}

const BLOCK: AgreedDuty = AgreedDuty::Block { slot: u64::MAX };
const VOTE: AgreedDuty = AgreedDuty::Attestation {
    source_epoch: u64::MAX,
    target_epoch: u64::MAX,
};
const EXIT: AgreedDuty = AgreedDuty::VoluntaryExit {
    epoch: u64::MAX,
    validator_index: u64::MAX,
};

#[test]
fn the_estimate_of_an_intent_is_never_too_small() {
    for duty in [BLOCK, VOTE, EXIT] {
        for name in [0, 20, 128, 512] {
            let command = Command::Sign(intent(duty, name));
            assert!(
                codec::encode(&command).len() <= Size::of(&command).bytes,
                "{duty:?} {name}"
            );
        }
    }
}

#[test]
fn a_full_batch_fits_the_limit_of_an_entry() {
    let waiting = Arc::new(Semaphore::new(WAITING_MAX));
    let mut lanes = Lanes::default();
    let mut replies = Vec::new();
    for _ in 0..3_000 {
        let (job, reply) = job(VOTE, &waiting);
        lanes.push(job);
        replies.push(reply);
    }

    let taken = lanes.take();
    assert_eq!(taken.len(), BATCH_COMMANDS_MAX);

    let commands = taken.into_iter().flat_map(|job| job.commands).collect();
    let batch = CommandBatch {
        proposed_at_ms: u64::MAX,
        checkpoint: None,
        commands,
    };
    assert!(codec::encode(&batch).len() <= COMMAND_BYTES_MAX);
}

#[test]
fn blocks_go_before_attestations_before_the_rest_and_the_abandoned_not_at_all() {
    let waiting = Arc::new(Semaphore::new(WAITING_MAX));
    let mut lanes = Lanes::default();
    let mut replies = Vec::new();
    for duty in [EXIT, VOTE, BLOCK, VOTE] {
        let (job, reply) = job(duty, &waiting);
        lanes.push(job);
        replies.push(reply);
    }
    replies.remove(1);

    let duties: Vec<_> = lanes
        .take()
        .into_iter()
        .flat_map(|job| job.commands)
        .filter_map(|command| {
            if let Command::Sign(intent) = command {
                Some(intent.duty)
            } else {
                None
            }
        })
        .collect();

    assert_eq!(duties, [BLOCK, VOTE, EXIT]);
    assert!(lanes.is_empty());
    assert_eq!(
        waiting.available_permits(),
        WAITING_MAX,
        "every place in line is given back"
    );
}

#[tokio::test]
async fn what_is_submitted_together_shares_an_entry_and_gets_its_own_outcomes() {
    let (batcher, mut queue) = Batcher::new();
    let votes = |count, name| vec![Command::Sign(intent(VOTE, name)); count];
    let longest = name_bytes_max(SignBatch::KEYS_MAX);
    assert!(longest >= 64, "the longest common name of a certificate");

    assert_eq!(
        batcher
            .enqueue(votes(SignBatch::KEYS_MAX, longest + 1))
            .unwrap_err(),
        Failure::TooLarge
    );

    let counts = [1, SignBatch::KEYS_MAX, 600, 3, 600];
    let waiting = counts.map(|count| batcher.enqueue(votes(count, longest)).unwrap());

    for (index, expected) in (0..).zip([1, SignBatch::KEYS_MAX, 603, 600]) {
        let Batch {
            commands, replies, ..
        } = queue.next().await.unwrap();
        assert_eq!(commands.len(), expected);
        let answer = (0..).map(Outcome::PolicyRenewed).take(expected).collect();
        answer_each(replies, Logged { index, answer });

        let batch = CommandBatch {
            proposed_at_ms: u64::MAX,
            checkpoint: None,
            commands,
        };
        assert!(codec::encode(&batch).len() <= COMMAND_BYTES_MAX);
    }

    let [_, _, _, three, _] = waiting;
    let answer = [600, 601, 602].map(Outcome::PolicyRenewed).to_vec();
    assert_eq!(three.await.unwrap(), Ok(Logged { index: 2, answer }));
    assert_eq!(batcher.intent_capacity.available_permits(), WAITING_MAX);
}

#[tokio::test(start_paused = true)]
async fn no_entry_queues_at_a_disk_however_slow_it_turns() {
    let ms = Duration::from_millis;
    for (round_trip, write, held) in [
        (1, 1, None),
        (1, 280, None),
        (200, 1, Some(50)),
        (200, 280, Some(560)),
        (200, 5_000, None),
    ] {
        let (disk, flushed) = tokio::sync::watch::channel(None);
        let began = Instant::now();
        let gate = async {
            until_only_distance_remains(flushed, ms(round_trip)).await;
            began.elapsed()
        };
        let flush = async {
            tokio::time::sleep(ms(write)).await;
            disk.send_replace(None);
        };

        let (opened, ()) = tokio::join!(tokio::time::timeout(COMMIT_TIMEOUT, gate), flush);
        assert_eq!(opened.ok(), held.map(ms), "{round_trip} and {write} ms");
    }
}
