//! Plays the rounds of each event. Its sleeps are the schedule of the duties and of the fault.

use super::client::{Client, Outcome, Route};
use super::event::{Event, Victim};
use super::report::{Cell, Report, Row, Storm};
use super::site::{SLOTS_PER_EPOCH, Site};
use super::{Error, Options, or_all};
use crate::oracle::{Content, Message};
use consigner_rules::SigningType;
use futures::future::try_join_all;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Clients ask at each third of a slot. Here they have all of a slot's duties each time.
pub(super) const THIRD_OF_A_SLOT: Duration = ms(4_000);

/// How long the balancer needs to find a node that has come back.
const BALANCER_CHECK: Duration = ms(700);

/// When the duties are sent after the last calm ones. Faults mostly meet a cluster that counts as
/// stable, which takes three seconds.
const DUTIES_AT: Duration = ms(3_000);

/// When the fault comes, by round: just before the duties, among them, and well before them.
const FAULT_AT: [Duration; 3] = [ms(2_998), ms(3_015), ms(2_600)];

/// The same with payloads. The first fault comes when a payload is nearly uploaded, which wastes the most.
const PAYLOAD_FAULT_AT: [Duration; 3] = [ms(4_500), ms(3_015), ms(2_600)];

/// A round with an election lasts this long, because nodes hurry only one in ten seconds.
const AFTER_ELECTION: Duration = ms(11_000);

/// The pause between two slots during a rolling restart, so that every stop meets one.
const RESTART_SLOT_PAUSE: Duration = ms(1_000);

/// The pause between two further proposals during a storm.
const PROPOSAL_PAUSE: Duration = ms(500);

/// What Prysm asks for with 1,000 validators, before it proposes or votes in a slot.
const SERIAL_PROOFS: usize = 31;

pub(super) async fn rows(
    site: &Site<'_>,
    options: &Options,
    report: &mut Report,
    progress: impl Fn(String),
) -> Result<(), Error> {
    site.fleet.until_floors_pass(1).await?;
    for event in or_all(&options.events) {
        for victim in event.victims(or_all(&options.victims)) {
            let row = row(site, options, *event, victim).await?;
            progress(row.to_string());
            report.rows.push(row);
        }
    }
    Ok(())
}

async fn row(
    site: &Site<'_>,
    options: &Options,
    event: Event,
    victim: Option<Victim>,
) -> Result<Row, Error> {
    let mut cells: Vec<_> = site
        .clients
        .iter()
        .map(|client| Cell::new(client.route))
        .collect();
    let mut successions = Vec::new();
    let fault_at = if options.payloads {
        PAYLOAD_FAULT_AT
    } else {
        FAULT_AT
    };
    for round in 0..usize::from(options.rounds) {
        let id = site.prepare(event, victim, round).await?;
        sleep(BALANCER_CHECK).await;
        site.renew_sidecars(event == Event::SidecarRestart).await?;

        let began = Instant::now();
        if event == Event::ColdStart {
            for (cell, outcomes) in cells.iter_mut().zip(slot_at(&site.clients, began).await?) {
                cell.count(&outcomes, false);
            }
            continue;
        }
        // This slot fills the pools, so its waits are those of handshakes. It would show a sidecar which
        // node refuses.
        if event != Event::Refuses {
            for (cell, outcomes) in cells.iter_mut().zip(slot_at(&site.clients, began).await?) {
                cell.count_losses(&outcomes, false);
            }
        }

        if let Some(messages) = storm_messages(site, options, event)? {
            for (client, cell) in site.clients.iter().zip(&mut cells) {
                storm(site, client, messages.clone(), cell).await?;
            }
        } else if event == Event::RollingRestart {
            rolling_restart(site, &mut cells).await?;
        } else if event == Event::SerialProofs {
            sleep_until(began + DUTIES_AT).await;
            serial_proofs(site, &mut cells).await?;
        } else {
            let leader = site.leader().await?;
            fault(
                site,
                (event, id),
                began,
                fault_at[round % fault_at.len()],
                &mut cells,
            )
            .await?;
            let successor = site.leader().await?;
            if successor != leader {
                successions.push((leader, successor));
                sleep_until(began + AFTER_ELECTION).await;
            }
        }
    }
    Ok(Row {
        successions,
        keys: site.keys,
        event,
        victim,
        cells,
    })
}

/// Returns the outcomes of each client.
async fn slot_at(clients: &[Client], at: Instant) -> Result<Vec<Vec<Outcome>>, Error> {
    try_join_all(clients.iter().map(async |client| {
        let duties = client.slot()?;
        sleep_until(at).await;
        Ok(client.perform_all(&duties).await)
    }))
    .await
}

async fn slots_until(
    end: &CancellationToken,
    pause: Duration,
    clients: &[Client],
    cells: &mut [Cell],
) -> Result<(), Error> {
    // The first slot comes when the event is under way.
    let mut at = Instant::now() + ms(250);
    loop {
        for (cell, outcomes) in cells.iter_mut().zip(slot_at(clients, at).await?) {
            cell.count(&outcomes, false);
        }
        if end.run_until_cancelled(sleep(pause)).await.is_none() {
            return Ok(());
        }
        at = Instant::now();
    }
}

async fn fault(
    site: &Site<'_>,
    (event, id): (Event, u64),
    began: Instant,
    fault_at: Duration,
    cells: &mut [Cell],
) -> Result<(), Error> {
    let strike = async {
        sleep_until(began + fault_at).await;
        site.strike(event, id).await
    };
    let slots = async {
        let first = slot_at(&site.clients, began + DUTIES_AT).await?;
        let second = slot_at(&site.clients, began + DUTIES_AT + THIRD_OF_A_SLOT).await?;
        Ok([first, second])
    };
    let ((), slots) = tokio::try_join!(strike, slots)?;

    for (slot, is_misled) in slots.iter().zip(event.misleads_balancer()) {
        for (cell, outcomes) in cells.iter_mut().zip(slot) {
            cell.count(outcomes, is_misled && cell.route == Route::Haproxy);
        }
    }
    site.repair(event, id).await
}

async fn rolling_restart(site: &Site<'_>, cells: &mut [Cell]) -> Result<(), Error> {
    let end = CancellationToken::new();
    let restarts = async {
        let _end = end.drop_guard_ref();
        for id in site.fleet.founders() {
            site.strike(Event::Stopped, id).await?;
            site.repair(Event::Stopped, id).await?;
        }
        Ok(())
    };
    tokio::try_join!(
        restarts,
        slots_until(&end, RESTART_SLOT_PAUSE, &site.clients, cells)
    )
    .map(drop)
}

/// The clients take turns, so that none waits for the processor.
async fn serial_proofs(site: &Site<'_>, cells: &mut [Cell]) -> Result<(), Error> {
    for (client, cell) in site.clients.iter().zip(cells) {
        let keys = &site.validators[..SERIAL_PROOFS];
        cell.count(&[client.prove_in_series(keys).await?], false);

        // The first request opens a connection.
        let direct = site.at_nearest_node(client);
        direct
            .prove_in_series(&keys[..1])
            .await?
            .map_err(Error::Failed)?;
        cell.compare_with(direct.prove_in_series(keys).await?.map_err(Error::Failed)?);
    }
    Ok(())
}

/// `None` unless the event is a storm.
fn storm_messages(
    site: &Site<'_>,
    options: &Options,
    event: Event,
) -> Result<Option<Vec<Message>>, Error> {
    let (kind, count, roots) = if event == Event::Registrations {
        (
            SigningType::ValidatorRegistration,
            options.registrations,
            options.registrations,
        )
    } else if event == Event::SelectionProofs {
        (
            SigningType::AggregationSlot,
            options.validators,
            SLOTS_PER_EPOCH as u64,
        )
    } else {
        return Ok(None);
    };

    let content = Content::Unslashable { kind };
    let numbered = (0..count).zip(site.validators.iter().cycle());
    let messages =
        numbered.map(|(number, key)| site.fleet.chain().message(*key, content, number % roots));
    Ok(Some(messages.collect::<Result<_, _>>()?))
}

async fn storm(
    site: &Site<'_>,
    client: &Client,
    messages: Vec<Message>,
    cell: &mut Cell,
) -> Result<(), Error> {
    let end = CancellationToken::new();
    let sending = async {
        let _end = end.drop_guard_ref();
        let sender = Client {
            http: site.new_pool()?,
            ..client.clone()
        };
        let began = Instant::now();
        Ok((sender.storm(messages).await?, began.elapsed()))
    };
    let slots = slots_until(
        &end,
        THIRD_OF_A_SLOT,
        std::slice::from_ref(client),
        std::slice::from_mut(cell),
    );
    let ((outcomes, took), (), [own, beside]) =
        tokio::try_join!(sending, slots, twin_proposals(site, client, &end))?;

    cell.count_losses(&outcomes, false);
    cell.count(&own, false);
    cell.count_losses(&beside, false);
    cell.storms.push(Storm::new(took, &own, &beside));
    Ok(())
}

/// Proposals through the client's sidecar, and at the same moments through an idle one.
async fn twin_proposals(
    site: &Site<'_>,
    client: &Client,
    end: &CancellationToken,
) -> Result<[Vec<Outcome>; 2], Error> {
    let (mut own, mut beside) = (Vec::new(), Vec::new());
    let bystander = site
        .bystanders
        .iter()
        .find(|other| other.route == client.route);

    while let Some(bystander) = bystander.filter(|_| !end.is_cancelled()) {
        // These keys are in no committee.
        let first = client.proposal(site.validators[SLOTS_PER_EPOCH - 1])?;
        let second = bystander.proposal(site.validators[SLOTS_PER_EPOCH - 2])?;
        let outcomes = tokio::join!(client.perform(&first), bystander.perform(&second));
        own.push(outcomes.0);
        beside.push(outcomes.1);
        sleep(PROPOSAL_PAUSE).await;
    }
    Ok([own, beside])
}
