//! What the compiler keeps a handler from doing.
//!
//! A stable compiler does not check why an example fails. So each group begins with a control that
//! names the same items and compiles.
//!
//! # Making a permit
//! ```
//! fn read(permit: consigner_raft::SignPermit, _: consigner_raft::Logged<consigner_rules::Verdict>) {
//!     let _: &consigner_rules::Root = permit.signing_root();
//! }
//! ```
//! ```compile_fail,E0624
//! fn forge(verdict: consigner_raft::Logged<consigner_rules::Verdict>) {
//!     let _ = consigner_raft::SignPermit::from_verdict(&verdict);
//! }
//! ```
//! ```compile_fail,E0624
//! fn call_it_unslashable(request: &consigner_rules::SignRequest) {
//!     let _ = consigner_raft::SignPermit::unrecorded(request);
//! }
//! ```
//! ```compile_fail,E0451
//! fn change(permit: consigner_raft::SignPermit, signing_root: consigner_rules::Root) {
//!     let _ = consigner_raft::SignPermit { signing_root, ..permit };
//! }
//! ```
//! ```compile_fail,E0599
//! fn use_twice(permit: consigner_raft::SignPermit) {
//!     let _ = [permit.clone(), permit];
//! }
//! ```
//!
//! # Changing a request
//! ```
//! fn sign(app: &consigner_api::App, requests: &[consigner_rules::ParsedRequest]) {
//!     let _: &consigner_rules::SignRequest = &requests[0];
//!     let _ = requests[0].signing_root;
//!     let _ = app.signer.sign(requests, "", consigner_raft::Routing::Forward, &|_, _| Ok(()), |_, _| ());
//! }
//! ```
//! ```compile_fail,E0308
//! fn sign(app: &consigner_api::App, requests: &[consigner_rules::SignRequest]) {
//!     let _ = app.signer.sign(requests, "", consigner_raft::Routing::Forward, &|_, _| Ok(()), |_, _| ());
//! }
//! ```
//! ```compile_fail,E0423
//! use consigner_rules::{ParsedRequest, SignRequest};
//! fn pass_off(request: SignRequest) {
//!     let _ = ParsedRequest(request);
//! }
//! ```
//! ```compile_fail,E0594
//! fn change(mut request: consigner_rules::ParsedRequest, root: consigner_rules::Root) {
//!     request.signing_root = root;
//! }
//! ```
//!
//! # Reaching the keyring
//! ```
//! fn look(app: &consigner_api::App, _: consigner_signer::NodeKeys) {
//!     let _ = app.signer.keys().keyholder().map(|keyholder| keyholder.recipient());
//! }
//! ```
//! ```compile_fail,E0609
//! fn reach(app: &consigner_api::App) {
//!     let _ = &app.keyring;
//! }
//! ```
//! ```compile_fail,E0616
//! fn reach(app: &consigner_api::App) {
//!     let _ = &app.signer.keys;
//! }
//! ```
//! ```compile_fail,E0616
//! fn reach(app: &consigner_api::App) {
//!     let _ = &app.signer.keys().loader;
//! }
//! ```
//! ```compile_fail,E0616
//! fn reach(app: &consigner_api::App) {
//!     let _ = app.signer.keys().keyholder().map(|keyholder| keyholder.0);
//! }
//! ```
//! ```compile_fail,E0308
//! fn for_a_second_signer(app: &consigner_api::App) -> consigner_signer::NodeKeys {
//!     app.signer.keys().clone()
//! }
//! ```
//!
//! # Proposing a command
//! ```
//! fn propose(app: &consigner_api::App, committer: consigner_raft::Committer) {
//!     let _ = (app.cluster.status(), app.signer.cluster().status());
//!     let _: &consigner_raft::Maintenance = &committer;
//!     let _ = committer.propose(Vec::new(), std::time::Duration::ZERO);
//!     let _ = committer.authorize(&[], "", consigner_raft::Routing::Forward, &|_, _| Ok(()));
//! }
//! ```
//! ```compile_fail,E0599
//! fn propose(app: &consigner_api::App) {
//!     let _ = app.cluster.propose(Vec::new(), std::time::Duration::ZERO);
//! }
//! ```
//! ```compile_fail,E0599
//! fn propose(app: &consigner_api::App) {
//!     let _ = app.signer.cluster().propose(Vec::new(), std::time::Duration::ZERO);
//! }
//! ```
//! ```compile_fail,E0616
//! fn propose(app: &consigner_api::App) {
//!     let _ = app.signer.cluster.propose(Vec::new(), std::time::Duration::ZERO);
//! }
//! ```
//! ```compile_fail,E0599
//! fn authorize(app: &consigner_api::App) {
//!     let _ = app.cluster.authorize(&[], "", consigner_raft::Routing::Forward, &|_, _| Ok(()));
//! }
//! ```
//! Nor can a node's background tasks:
//! ```compile_fail,E0599
//! fn propose(cluster: consigner_raft::Maintenance) {
//!     let _ = cluster.propose(Vec::new(), std::time::Duration::ZERO);
//! }
//! ```
