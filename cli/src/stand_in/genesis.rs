//! Finds the genesis of a test network beside its `config.yaml`. Web3Signer needs none, so no
//! launcher passes it.

use crate::exit::CommandResult;
use consigner_base::error::one_line;
use consigner_client::job::usage;
use consigner_directory::batch;
use consigner_node::config::tree::{Tree, Value};
use consigner_node::config::{NetworkConfig, values};
use consigner_node::serve::network::{self, ChainError};
use consigner_rules::{Network, Root};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

const STATE_FILE: &str = "genesis.ssz";
const ROOT_FILE: &str = "genesis_validators_root.txt";

const WAY_OUT: &str = "set CONSIGNER_GENESIS_VALIDATORS_ROOT and CONSIGNER_GENESIS_TIME (`curl \
     BEACON-NODE/eth/v1/beacon/genesis`), or put the chain's genesis.ssz beside the network's file";

/// What tells one chain from another. Test networks with the same validators share their root.
pub(super) fn identify(config: &NetworkConfig) -> CommandResult<(Root, u64)> {
    let unknown = || {
        let name = &config.name_or_file;
        usage(format!("the genesis of {name} is not known: {WAY_OUT}"))
    };

    match network::load(config) {
        Ok((network, root)) => Ok((root, network.genesis_time().ok_or_else(unknown)?)),
        Err(ChainError::NoRoot(_)) => Err(unknown()),
        Err(error) => Err(usage(format!("--network: {}", one_line(&error)))),
    }
}

/// Fills in what the operator has not set.
pub(super) fn complete(config: &mut NetworkConfig) -> CommandResult<()> {
    if Network::by_name(&config.name_or_file).is_some() || identify(config).is_ok() {
        return Ok(());
    }

    let file = Path::new(&config.name_or_file);
    let state_file = file.with_file_name(STATE_FILE);
    let (root, time) = if state_file.exists() {
        let (root, time) = read_state(&state_file).map_err(|error| {
            let path = state_file.display();
            usage(format!("{path} is no beacon state ({error}): {WAY_OUT}"))
        })?;
        (Some(root), Some(time))
    } else {
        let root = read_root(&file.with_file_name(ROOT_FILE))?;
        (root, planned_time(file).filter(|_| root.is_some()))
    };

    config.genesis_validators_root = config.genesis_validators_root.or(root);
    config.genesis_time = config.genesis_time.or(time);
    Ok(())
}

/// The `BeaconState` of every fork begins with the genesis time and the genesis validators root.
fn read_state(file: &Path) -> io::Result<(Root, u64)> {
    let mut time = [0; 8];
    let mut root = [0; 32];
    let mut state = File::open(file)?;
    state.read_exact(&mut time)?;
    state.read_exact(&mut root)?;

    // Text, such as a pointer of Git LFS, reads as a time far beyond the year 2106.
    let time = u32::try_from(u64::from_le_bytes(time))
        .map_err(|_| io::Error::other("it does not begin with a time"))?;
    Ok((Root(root), time.into()))
}

fn read_root(file: &Path) -> CommandResult<Option<Root>> {
    if !file.exists() {
        return Ok(None);
    }

    let root = batch::read(file).map_err(usage)?.trim().parse();
    root.map(Some)
        .map_err(|error| usage(format!("{}: {error}; {WAY_OUT}", file.display())))
}

/// The time that the generator of [`ROOT_FILE`] gives a chain.
fn planned_time(file: &Path) -> Option<u64> {
    let Value::Map(entries) = Tree::parse(&batch::read(file).ok()?).ok()?.value else {
        return None;
    };
    let number = |key: &str| {
        let (_, entry) = entries.iter().find(|(name, _)| name == key)?;
        let Value::Text(text) = &entry.value else {
            return None;
        };
        values::number(text, 0)
    };
    number("MIN_GENESIS_TIME")?.checked_add(number("GENESIS_DELAY")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NETWORK: &str = "GENESIS_FORK_VERSION: 0x10000038\nSECONDS_PER_SLOT: 12\n\
        MIN_GENESIS_TIME: 1700000000\nGENESIS_DELAY: 20\n";

    #[test]
    fn the_operator_goes_before_the_state_and_the_state_before_the_text_files() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).unwrap();
        let found = |root| {
            let file = dir.path().join("config.yaml").display().to_string();
            let mut config = NetworkConfig::new(file, root);
            complete(&mut config).and_then(|()| identify(&config))
        };

        write("config.yaml", NETWORK.as_bytes());
        assert!(found(None).unwrap_err().to_string().contains(WAY_OUT));

        let [in_text, in_state, given] = [1, 2, 3].map(|byte| Root([byte; 32]));
        write(ROOT_FILE, format!("\u{feff}{in_text}\r\n").as_bytes());
        assert_eq!(found(None), Ok((in_text, 1_700_000_020)));

        let time = 1_700_000_099_u64;
        write(STATE_FILE, &[&time.to_le_bytes()[..], &in_state.0].concat());
        assert_eq!(found(None), Ok((in_state, time)));
        assert_eq!(found(Some(given)), Ok((given, time)));

        for text in ["", NETWORK] {
            write(STATE_FILE, text.as_bytes());
            let error = found(None).unwrap_err().to_string();
            assert!(error.contains("genesis.ssz is no beacon state"), "{error}");
        }
    }
}
