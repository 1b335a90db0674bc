use super::{
    ChangeRequest, parse_add, parse_move, parse_promote, parse_remove, parse_replace,
    parse_transfer,
};
use crate::error::ApiError;
use consigner_raft::Change;
use serde_json::{Value, json};
use std::time::Duration;

type Read = fn(&[u8]) -> Result<ChangeRequest, ApiError>;

fn read(read: Read, body: &Value) -> Result<ChangeRequest, String> {
    read(body.to_string().as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn what_is_absent_has_its_default() {
    let request = read(parse_add, &json!({"id": 4, "peer_addr": "node4:9001"})).unwrap();
    let Change::Add(new) = request.change else {
        unreachable!()
    };
    assert_eq!(
        (new.node, new.peer_addr.as_str(), new.api_url.as_str()),
        (4, "node4:9001", "")
    );
    assert_eq!(
        (new.promote, new.catch_up),
        (true, Duration::from_secs(120))
    );
    assert_eq!(request.intent, "node 4 at node4:9001");

    let request = read(
        parse_replace,
        &json!({"id": 2, "with": {"id": 4, "peer_addr": "node4:9001", "promote": false}}),
    );
    let Change::Replace { old: 2, new } = request.unwrap().change else {
        unreachable!()
    };
    assert!(!new.promote);

    assert_eq!(
        read(parse_transfer, &json!({})).unwrap().change,
        Change::Transfer { to: None }
    );
    assert_eq!(
        read(parse_transfer, &json!({"to": 3})).unwrap().change,
        Change::Transfer { to: Some(3) }
    );
}

#[test]
fn what_is_wrong_is_named() {
    let cases: [(Read, Value, &str); 14] = [
        (
            parse_add,
            json!({"id": 0, "peer_addr": "a:1"}),
            "id: must be greater than 0",
        ),
        (
            parse_add,
            json!({"id": 4, "peer_addr": "a"}),
            "peer_addr: must be host:port",
        ),
        (parse_add, json!({"id": 4}), "missing field `peer_addr`"),
        (
            parse_add,
            json!({"id": 4, "peer_addr": "a:1", "api_url": "http://a:1"}),
            "api_url: must be https",
        ),
        (
            parse_add,
            json!({"id": 4, "peer_addr": "a:1", "catch_up_s": 0}),
            "catch_up_s: must be from 1 to 200",
        ),
        (
            parse_add,
            json!({"id": 4, "peer_addr": "a:1", "name": "x"}),
            "unknown field `name`",
        ),
        (
            parse_promote,
            json!({"id": 4, "catch_up_s": 201}),
            "catch_up_s: must be from 1 to 200",
        ),
        (
            parse_promote,
            json!({"id": []}),
            "id: at least one node id is required",
        ),
        (parse_promote, json!({"id": "4"}), "data did not match"),
        (
            parse_move,
            json!({"id": 4, "peer_addr": "node4"}),
            "peer_addr: must be host:port",
        ),
        (parse_remove, json!({}), "missing field `id`"),
        (
            parse_replace,
            json!({"id": 2, "with": {"id": 4, "peer_addr": "a:0"}}),
            "with.peer_addr",
        ),
        (parse_replace, json!({"id": 2}), "missing field `with`"),
        (parse_transfer, json!({"to": "3"}), "invalid type"),
    ];

    for (reader, body, expected) in cases {
        let error = read(reader, &body)
            .map(|request| request.change)
            .unwrap_err();
        assert!(error.contains(expected), "{body}: {error}");
    }
}
