//! The components of a node, and which of them each part gets.

use crate::archive::fetch::RowFetcher;
use crate::archive::guard::OutboxGuard;
use crate::archive::keeper::OutboxKeeper;
use crate::archive::repair::OutboxRepair;
use crate::consensus::Consensus;
use crate::disk::erase::Eraser;
use crate::disk::guard::DiskGuard;
use crate::disk::storage::OpenStorage;
use crate::disk::watch::DiskWatch;
use crate::election::placement::Placement;
use crate::election::resignation::Resignation;
use crate::election::run::Elector;
use crate::election::transfer::Handover;
use crate::keyring::KeyringSync;
use crate::keyring::wait::Settler;
use crate::liveness::Liveness;
use crate::liveness::renewal::LeaseKeeper;
use crate::liveness::stability_check::StabilityCheck;
use crate::local::LocalNode;
use crate::membership::MembershipChanger;
use crate::membership::founders::Initialiser;
use crate::membership::gossip::Gossip;
use crate::membership::identify::Identifier;
use crate::peer::Peers;
use crate::peer::relay::TunnelLender;
use crate::proposals::Proposals;
use crate::proposals::authorize::Authorizer;
use crate::proposals::barrier::Barriers;
use crate::proposals::propose::Proposer;
use crate::proposals::screen::Screener;
use crate::proposals::sequencer::Sequencer;
use crate::rejoin::Rejoin;
use crate::rejoin::greet::Greeter;
use crate::rejoin::handshake::Rejoiner;
use crate::rejoin::positions::PositionRecorder;
use crate::rejoin::watch_voters::VoterWatch;
use crate::restore::fence::Fence;
use crate::restore::predecessor_probe::PredecessorProbe;
use crate::restore::resume_check::ResumeCheck;
use crate::same_network::SameNetwork;
use crate::same_network::compare::NetworkWatch;
use crate::status::StatusReporter;
use crate::status::activity::ActivityLog;
use crate::status::audit_search::AuditSearch;
use crate::status::readiness::Readiness;
use crate::status::warnings::LinkProber;
use crate::tasks::Tasks;
use std::sync::{Arc, OnceLock};

/// The state of a node. A component works on its own data, and is shared by the parts.
pub struct Components {
    pub(crate) local: Arc<LocalNode>,
    pub(crate) consensus: Consensus,
    pub(crate) proposals: Arc<Proposals>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) liveness: Arc<Liveness>,
    pub(crate) rejoin: Arc<Rejoin>,
    pub(crate) keyring: Arc<KeyringSync>,
    pub(crate) network: Arc<SameNetwork>,
    pub(crate) disk: Arc<DiskGuard>,
    pub(crate) outbox: Arc<OutboxGuard>,
    pub(crate) activity: Arc<ActivityLog>,
    pub(crate) storage: Arc<OpenStorage>,
    pub(crate) tasks: Arc<Tasks>,
}

/// The parts that the top layer calls or spawns. A part does work that needs several components. It
/// holds handles to exactly those, and to the lower parts whose methods it calls. Its fields are
/// public only so that it can be built here.
pub struct Parts {
    pub barriers: Barriers,
    pub sequencer: Sequencer,
    pub authorizer: Authorizer,
    pub readiness: Readiness,
    pub reporter: StatusReporter,
    pub link_prober: LinkProber,
    pub audit_search: AuditSearch,
    pub proposer: Proposer,
    pub settler: Settler,
    pub lease_keeper: LeaseKeeper,
    pub elector: Elector,
    pub handover: Handover,
    pub placement: Placement,
    pub resignation: Resignation,
    pub network_watch: NetworkWatch,
    pub identifier: Identifier,
    pub gossip: Gossip,
    pub initialiser: Initialiser,
    pub changer: MembershipChanger,
    pub greeter: Greeter,
    pub rejoiner: Rejoiner,
    pub position_recorder: PositionRecorder,
    pub voter_watch: VoterWatch,
    pub tunnel_lender: TunnelLender,
    pub disk_watch: DiskWatch,
    pub eraser: Eraser,
    pub fetcher: RowFetcher,
    pub outbox_keeper: OutboxKeeper,
    pub fence: Fence,
    pub predecessor_probe: PredecessorProbe,
    pub resume_check: ResumeCheck,
}

impl Parts {
    /// Builds the parts from the bottom up, so none can call a part that follows it.
    pub fn new(components: &Components) -> Self {
        let Components {
            local,
            consensus,
            proposals,
            peers,
            liveness,
            rejoin,
            keyring,
            network,
            disk,
            outbox,
            activity,
            storage,
            tasks,
        } = components;

        // The signing path.
        let barriers = Barriers {
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
        };
        let screener = Screener {
            consensus: consensus.clone(),
            liveness: Arc::clone(liveness),
            network: Arc::clone(network),
            barriers: barriers.clone(),
        };
        let sequencer = Sequencer {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            disk: Arc::clone(disk),
        };
        let authorizer = Authorizer {
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            disk: Arc::clone(disk),
            screener,
            sequencer: sequencer.clone(),
        };

        // Readiness and status.
        let readiness = Readiness {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            network: Arc::clone(network),
            disk: Arc::clone(disk),
        };
        let reporter = StatusReporter {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            network: Arc::clone(network),
            disk: Arc::clone(disk),
            outbox: Arc::clone(outbox),
            activity: Arc::clone(activity),
            readiness: readiness.clone(),
        };
        let link_prober = LinkProber {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            network: Arc::clone(network),
        };
        let audit_search = AuditSearch {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            reporter: reporter.clone(),
            on_audit_search: OnceLock::new(),
        };

        // Commands, and the wait for their effect.
        let proposer = Proposer {
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            disk: Arc::clone(disk),
            reporter: reporter.clone(),
        };
        let settler = Settler {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            keyring: Arc::clone(keyring),
            barriers: barriers.clone(),
        };

        // The lease and leadership.
        let lease_keeper = LeaseKeeper {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            barriers: barriers.clone(),
        };
        let stability_check = StabilityCheck {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            readiness: readiness.clone(),
        };
        let elector = Elector {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            stability_check,
        };
        let handover = Handover {
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
        };
        let placement = Placement {
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            liveness: Arc::clone(liveness),
            reporter: reporter.clone(),
            handover: handover.clone(),
        };
        let resignation = Resignation {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            reporter: reporter.clone(),
        };

        // Membership, rejoining, and the checks that precede it.
        let network_watch = NetworkWatch {
            consensus: consensus.clone(),
            rejoin: Arc::clone(rejoin),
            network: Arc::clone(network),
            tasks: Arc::clone(tasks),
            reporter: reporter.clone(),
        };
        let identifier = Identifier {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            network: Arc::clone(network),
        };
        let gossip = Gossip {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            identifier: identifier.clone(),
        };
        let initialiser = Initialiser {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            proposer: proposer.clone(),
            identifier: identifier.clone(),
        };
        let changer = MembershipChanger {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            proposals: Arc::clone(proposals),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            barriers: barriers.clone(),
            reporter: reporter.clone(),
            proposer: proposer.clone(),
            handover: handover.clone(),
            identifier: identifier.clone(),
            gossip: gossip.clone(),
        };
        let greeter = Greeter {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            rejoin: Arc::clone(rejoin),
        };
        let rejoiner = Rejoiner {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            tasks: Arc::clone(tasks),
            network_watch: network_watch.clone(),
            proposer: proposer.clone(),
            gossip: gossip.clone(),
        };
        let position_recorder = PositionRecorder {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
            proposer: proposer.clone(),
        };
        let voter_watch = VoterWatch {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
        };
        let tunnel_lender = TunnelLender {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            liveness: Arc::clone(liveness),
            rejoin: Arc::clone(rejoin),
        };

        // The disk, the archive and restores.
        let disk_watch = DiskWatch {
            consensus: consensus.clone(),
            liveness: Arc::clone(liveness),
            disk: Arc::clone(disk),
            outbox: Arc::clone(outbox),
            storage: Arc::clone(storage),
            tasks: Arc::clone(tasks),
            elector: elector.clone(),
            handover: handover.clone(),
        };
        let eraser = Eraser {
            consensus: consensus.clone(),
            disk: Arc::clone(disk),
            storage: Arc::clone(storage),
            tasks: Arc::clone(tasks),
            barriers: barriers.clone(),
        };
        let fetcher = RowFetcher {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            storage: Arc::clone(storage),
        };
        let repair = OutboxRepair {
            consensus: consensus.clone(),
            disk: Arc::clone(disk),
            outbox: Arc::clone(outbox),
            storage: Arc::clone(storage),
            fetcher: fetcher.clone(),
        };
        let outbox_keeper = OutboxKeeper {
            consensus: consensus.clone(),
            disk: Arc::clone(disk),
            outbox: Arc::clone(outbox),
            storage: Arc::clone(storage),
            repair,
        };
        let fence = Fence {
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            rejoin: Arc::clone(rejoin),
            storage: Arc::clone(storage),
            tasks: Arc::clone(tasks),
            started_ms: consigner_base::time::now_ms(),
        };
        let predecessor_probe = PredecessorProbe {
            local: Arc::clone(local),
            consensus: consensus.clone(),
            peers: Arc::clone(peers),
            storage: Arc::clone(storage),
            readiness: readiness.clone(),
            proposer: proposer.clone(),
            resumed_ms: Arc::default(),
            encounters: Arc::default(),
        };
        let resume_check = ResumeCheck {
            peers: Arc::clone(peers),
            reporter: reporter.clone(),
            predecessor_probe: predecessor_probe.clone(),
        };

        Self {
            barriers,
            sequencer,
            authorizer,
            readiness,
            reporter,
            link_prober,
            audit_search,
            proposer,
            settler,
            lease_keeper,
            elector,
            handover,
            placement,
            resignation,
            network_watch,
            identifier,
            gossip,
            initialiser,
            changer,
            greeter,
            rejoiner,
            position_recorder,
            voter_watch,
            tunnel_lender,
            disk_watch,
            eraser,
            fetcher,
            outbox_keeper,
            fence,
            predecessor_probe,
            resume_check,
        }
    }
}
