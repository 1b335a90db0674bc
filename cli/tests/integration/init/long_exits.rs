//! A list of exits that is far longer than the rest of a configuration.

use crate::init::site::Site;
use consigner_node::config::tree::Tree;
use consigner_node::config::{FILE_BYTES_MAX, settings_in};
use std::path::Path;

#[test]
fn a_long_list_of_exits_reaches_the_nodes_and_can_be_withdrawn() {
    let site = Site::new();
    site.ends(
        0,
        "init --to cluster --network hoodi --host 127.0.0.1,127.0.0.2,127.0.0.3 --threshold",
    );

    for count in [11_000, 1] {
        let keys: Vec<_> = (0..count)
            .map(|number| format!("0xa{number:095x}"))
            .collect();
        let settings = format!(
            "keys.threshold.exits:\n      - {}\n",
            keys.join("\n      - ")
        );
        site.write("cluster/shared.yaml", &settings);
        site.ends(0, "init update --dir cluster");

        let file = "cluster/node1/consigner.yaml";
        let config = site.read(file);
        let read = settings_in(Path::new(file), Tree::parse(&config).unwrap());
        assert_eq!(read.texts("keys.threshold.exits").len(), keys.len());
        assert!(
            10 * config.len() as u64 <= FILE_BYTES_MAX,
            "no room for 100,000"
        );
    }
}
