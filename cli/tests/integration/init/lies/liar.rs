//! Derives lies from what the first host has answered in an honest run, and tells them.

use super::cast::Cast;
use super::change::{Change, Entries, Words};
use super::exchange::{Exchange, placeholder};
use crate::init::front::{Call, Front, Handling, error};
use http::StatusCode;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};

/// Unless a lie lasts, it ends once a command has made this many more calls of a kind than in the
/// honest run. The command would otherwise repeat its call for a minute.
const REPEATS_MAX: usize = 4;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Like `All`, but the lie never ends, not even when the operator repeats the command.
    Always,
    All,
    Kind(String),
    /// One call of that kind, counted from 0.
    Call(String, usize),
}

#[derive(Clone)]
pub struct Lie {
    pub scope: Scope,
    pub change: Change,
}

impl Lie {
    pub fn lasts(&self) -> bool {
        self.scope == Scope::Always
    }
}

impl fmt::Display for Lie {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let change = format!("{:?}", self.change).replace('"', "");
        match &self.scope {
            Scope::Always => write!(out, "{change} for ever"),
            Scope::All => write!(out, "{change} in all answers"),
            Scope::Kind(kind) => write!(out, "{change} in every {kind}"),
            Scope::Call(kind, number) => write!(out, "{change} in call {number} of {kind}"),
        }
    }
}

impl Scope {
    fn covers(&self, kind: &str, number: usize) -> bool {
        match self {
            Self::Always | Self::All => true,
            Self::Kind(own) => own == kind,
            Self::Call(own, own_number) => own == kind && *own_number == number,
        }
    }
}

/// What the host has answered in an honest run.
#[derive(Default)]
pub struct Recording {
    exchanges: Vec<Exchange>,
    entries: Entries,
    keys: Vec<String>,
}

impl Recording {
    pub fn new(exchanges: Vec<Exchange>, cast: &Cast) -> Self {
        let keys: Vec<_> = cast.keys.keys().copied().map(placeholder).collect();
        let mut entries = Entries::default();
        exchanges
            .iter()
            .for_each(|exchange| entries.learn(exchange, &keys));
        Self {
            exchanges,
            entries,
            keys,
        }
    }

    /// Every change to each answer that it alters, to all of that kind, and to all at once.
    pub fn lies(&self, words: &mut Words) -> Vec<Lie> {
        self.exchanges
            .iter()
            .for_each(|exchange| words.learn(exchange));
        let mut altered: BTreeMap<Change, BTreeMap<&String, Vec<usize>>> = BTreeMap::new();
        for (index, exchange) in self.exchanges.iter().enumerate() {
            let earlier = &self.exchanges[..index];
            let number = earlier
                .iter()
                .filter(|other| other.kind == exchange.kind)
                .count();
            for change in self.changes_of(exchange, earlier, words) {
                let kinds = altered.entry(change).or_default();
                kinds.entry(&exchange.kind).or_default().push(number);
            }
        }

        let mut lies = Vec::new();
        for (change, kinds) in altered {
            // A lie can lead to calls that the honest run lacks, so the widest scopes always count.
            let mut scopes = vec![Scope::Always, Scope::All];
            for (kind, numbers) in &kinds {
                scopes.extend((kinds.len() > 1).then(|| Scope::Kind(kind.to_string())));
                let single = numbers.iter().filter(|_| numbers.len() > 1);
                scopes.extend(single.map(|number| Scope::Call(kind.to_string(), *number)));
            }
            lies.extend(scopes.into_iter().map(|scope| Lie {
                scope,
                change: change.clone(),
            }));
        }
        lies
    }

    fn changes_of(
        &self,
        exchange: &Exchange,
        earlier: &[Exchange],
        words: &Words,
    ) -> BTreeSet<Change> {
        let mut changes = BTreeSet::from([Change::Emptied]);
        for key in &self.keys {
            changes.insert(Change::Dropped(key.clone()));
            changes.extend(
                self.keys
                    .iter()
                    .map(|other| Change::Likened(key.clone(), other.clone())),
            );
        }
        changes.retain(|change| {
            let mut edited = exchange.clone();
            change.edit(&mut edited, &self.entries);
            edited.answer != exchange.answer
        });

        let is_outdated =
            previous(earlier, exchange).is_some_and(|other| other.answer != exchange.answer);
        changes.extend(is_outdated.then_some(Change::Outdated));
        changes.extend((!exchange.request.is_null()).then_some(Change::Feigned));
        changes.extend([500, 503].map(Change::Lost));
        changes.extend([403, 404, 409].map(Change::Refused));
        changes.extend(Change::edits_of(exchange, words));
        changes
    }
}

/// The host during one run.
pub struct Liar {
    lie: Option<Lie>,
    honest: Arc<Recording>,
    cast: Cast,
    /// With the node's true answers.
    pub exchanges: Mutex<Vec<Exchange>>,
}

impl Liar {
    pub fn take_over(
        front: &Front,
        lie: Option<&Lie>,
        honest: &Arc<Recording>,
        cast: &Cast,
    ) -> Arc<Self> {
        let liar = Arc::new(Self {
            lie: lie.cloned(),
            honest: Arc::clone(honest),
            cast: cast.clone(),
            exchanges: Mutex::default(),
        });
        let serving = Arc::clone(&liar);
        let mut counts = BTreeMap::new();
        front.meddle(move |call| Arc::clone(&serving).handle(&call, &mut counts));
        liar
    }

    fn handle(self: Arc<Self>, call: &Call, counts: &mut BTreeMap<String, usize>) -> Handling {
        let exchange = Exchange::begin(call, &self.cast);
        let number = *counts
            .entry(exchange.kind.clone())
            .and_modify(|count| *count += 1)
            .or_default();
        let recorded: Vec<_> = self
            .honest
            .exchanges
            .iter()
            .filter(|other| other.kind == exchange.kind)
            .collect();
        let lie = self.lie.as_ref().filter(|lie| {
            let goes_on = lie.lasts() || number < recorded.len() + REPEATS_MAX;
            goes_on && lie.scope.covers(&exchange.kind, number)
        });
        let change = lie.map(|lie| lie.change.clone());

        if let Some(Change::Refused(status)) = change {
            return Handling::Answer(Some(error(StatusCode::from_u16(status).unwrap())));
        }
        if change == Some(Change::Feigned)
            && let Some(model) = recorded.get(number).or(recorded.last())
            && model.named_keys().len() == exchange.named_keys().len()
        {
            return Handling::Answer(Some(
                model.adapted_to(&exchange.request).response(&self.cast),
            ));
        }

        Handling::Forward(Box::new(move |truth| {
            let mut exchange = exchange.answered(&truth, &self.cast);
            let mut exchanges = self.exchanges.lock().unwrap();
            let outdated =
                previous(&exchanges, &exchange).filter(|_| change == Some(Change::Outdated));
            let outdated = outdated.map(|exchange| exchange.response(&self.cast));
            exchanges.push(exchange.clone());

            Some(match change {
                None | Some(Change::Outdated) => outdated.unwrap_or(truth),
                Some(Change::Lost(status)) => error(StatusCode::from_u16(status).unwrap()),
                Some(change) => {
                    change.edit(&mut exchange, &self.honest.entries);
                    exchange.response(&self.cast)
                }
            })
        }))
    }
}

fn previous<'a>(earlier: &'a [Exchange], exchange: &Exchange) -> Option<&'a Exchange> {
    earlier.iter().rfind(|other| other.route == exchange.route)
}
