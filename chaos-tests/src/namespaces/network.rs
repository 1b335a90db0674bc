//! The network of a run: every host has a TUN device, and this program carries the packets between
//! them.
//!
//! The hosts' TCP is the kernel's. Routing in user space needs neither netem nor netfilter, which
//! many kernels lack.

use super::process::run;
use crate::rng::Rng;
use consigner_testkit::process::async_command;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use tappers::{Interface, Tun};
use tokio::process::Command;

/// The host of the clients and the operator.
pub(crate) const CLIENTS: u64 = 254;

/// Where nodes listen for each other.
pub(crate) const PEER_PORTS: Range<u16> = 10_000..11_000;

/// The limit of packets in flight; more are dropped, as by a router.
const QUEUE_MAX: usize = 20_000;

const MTU: usize = 1500;

/// A link with a limited rate drops a packet that would wait longer for its turn.
const BACKLOG_MAX: Duration = Duration::from_millis(200);

/// The faults on the link from one host to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Link {
    pub is_cut: bool,
    /// Packets to the peer port are dropped; answers to the other host's calls pass.
    pub is_port_closed: bool,
    /// The link alternates between up and down, each for this long.
    pub flap: Option<Duration>,
    pub loss_percent: u64,
    /// Each packet takes between 90 and 110 % of it.
    pub delay: Duration,
    pub kilobits_per_second: Option<u32>,
    /// The rate of the sender's uplink, which all of its links share.
    pub uplink_kilobits_per_second: Option<u32>,
}

/// The disturbed links, by sender and receiver.
pub(crate) type Links = BTreeMap<(u64, u64), Link>;

pub(crate) fn address(host: u64) -> String {
    format!("10.0.0.{host}")
}

/// A command that runs in the network namespace of the machine with this directory.
pub(crate) fn inside(dir: &Path) -> Command {
    let mut command = async_command("nsenter");
    command.arg(format!("--net={}", dir.join("net").display()));
    command
}

/// Its threads end with the program.
pub(crate) struct Network {
    links: Arc<Mutex<Links>>,
}

impl Network {
    /// Gives each machine, by number and directory, a namespace with an address.
    pub async fn new(seed: u64, machines: impl Iterator<Item = (u64, &Path)>) -> io::Result<Self> {
        let mut devices = BTreeMap::from([(CLIENTS, device(CLIENTS, None).await?)]);
        for (host, dir) in machines {
            devices.insert(host, device(host, Some(dir)).await?);
        }

        let (sender, packets) = sync_channel(QUEUE_MAX);
        for device in devices.values() {
            let device = device.clone();
            let sender = sender.clone();
            std::thread::spawn(move || read(&device, &sender));
        }

        let links = Arc::<Mutex<Links>>::default();
        let shared = links.clone();
        std::thread::spawn(move || route(&packets, &devices, &shared, Rng::new(seed)));
        Ok(Self { links })
    }

    pub fn set(&self, links: &Links) {
        self.links.lock().clone_from(links);
    }
}

async fn device(host: u64, dir: Option<&Path>) -> io::Result<Arc<Tun>> {
    let name = format!("host{host}");
    let device = Tun::new_named(Interface::new(&name)?)?;

    if let Some(dir) = dir {
        let namespace = dir.join("net");
        std::fs::write(&namespace, "")?;
        run(async_command("unshare")
            .arg(format!("--net={}", namespace.display()))
            .arg("true"))
        .await?;
        run(async_command("ip")
            .args(["link", "set", &name, "netns"])
            .arg(namespace))
        .await?;
    }

    let script = format!(
        "ip link set lo up; ip address add {}/24 dev {name}; ip link set {name} txqueuelen {QUEUE_MAX} up",
        address(host)
    );
    run(dir
        .map_or_else(|| async_command("env"), inside)
        .args(["sh", "-ec", &script]))
    .await?;

    Ok(Arc::new(device))
}

struct Packet {
    from: u64,
    to: u64,
    port: u16,
    bytes: Vec<u8>,
}

impl Packet {
    /// Reads the headers of IPv4 and TCP.
    fn parse(bytes: &[u8]) -> Option<Self> {
        /// Version 4, and a header without options.
        const IPV4: u8 = 0x45;
        let head = bytes.first_chunk::<24>().filter(|head| head[0] == IPV4)?;
        let port = u16::from_be_bytes([head[22], head[23]]);
        Some(Self {
            from: head[15].into(),
            to: head[19].into(),
            port,
            bytes: bytes.to_vec(),
        })
    }
}

fn read(device: &Tun, packets: &SyncSender<Packet>) {
    let mut buffer = [0; MTU];
    loop {
        match device.recv(&mut buffer) {
            Ok(length) => {
                drop(Packet::parse(&buffer[..length]).map(|packet| packets.try_send(packet)))
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}

fn route(
    packets: &Receiver<Packet>,
    devices: &BTreeMap<u64, Arc<Tun>>,
    links: &Mutex<Links>,
    mut rng: Rng,
) {
    let started_at = Instant::now();
    let mut queue: BTreeMap<(Duration, u64), Packet> = BTreeMap::new();
    let mut wires: BTreeMap<(u64, u64), Wire> = BTreeMap::new();
    let mut uplinks: BTreeMap<u64, Wire> = BTreeMap::new();

    for number in 0.. {
        while let Some(first) = queue
            .first_entry()
            .filter(|first| first.key().0 <= started_at.elapsed())
        {
            let packet = first.remove();
            let _lost = devices
                .get(&packet.to)
                .map(|device| device.send(&packet.bytes));
        }

        let wait = queue.keys().next().map_or(Duration::MAX, |(due, _)| {
            due.saturating_sub(started_at.elapsed())
        });
        let packet = match packets.recv_timeout(wait) {
            Ok(packet) => packet,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };

        let ends = (packet.from, packet.to);
        let now = started_at.elapsed();
        let link = links.lock().get(&ends).copied().unwrap_or_default();
        let wire = wires.entry(ends).or_default();
        let uplink = uplinks.entry(packet.from).or_default();
        let bytes = packet.bytes.len();
        if queue.len() < QUEUE_MAX
            && let Some(sent) =
                uplink.send(link.uplink_kilobits_per_second, bytes, now, Duration::ZERO)
            && let Some(delay) = link.carry(packet.port, now, &mut rng)
            && let Some(due) = wire.send(link.kilobits_per_second, bytes, sent, delay)
        {
            queue.insert((due, number), packet);
        }
    }
}

/// The packets that are on their way from one host to another. Times count from the start of the run.
#[derive(Default)]
struct Wire {
    busy_until: Duration,
    last_due: Duration,
}

impl Wire {
    /// When a packet arrives; `None` if too many wait before it.
    fn send(
        &mut self,
        kilobits_per_second: Option<u32>,
        bytes: usize,
        now: Duration,
        delay: Duration,
    ) -> Option<Duration> {
        if self.busy_until > now + BACKLOG_MAX {
            return None;
        }
        let sending = |rate| Duration::from_millis(8 * bytes as u64) / rate;
        self.busy_until =
            self.busy_until.max(now) + kilobits_per_second.map_or(Duration::ZERO, sending);

        // Jitter does not reorder: TCP would take that for loss.
        self.last_due = self.last_due.max(self.busy_until + delay);
        Some(self.last_due)
    }
}

impl Link {
    /// Whether it can be relied on.
    pub const fn is_up(self) -> bool {
        !self.is_cut && self.flap.is_none()
    }

    /// How long a packet to this port takes; `None` if it is lost.
    fn carry(self, port: u16, now: Duration, rng: &mut Rng) -> Option<Duration> {
        let is_down = self.is_cut
            || self
                .flap
                .is_some_and(|phase| now.as_millis() / phase.as_millis() % 2 == 1);
        let is_filtered = self.is_port_closed && PEER_PORTS.contains(&port);
        let is_lost = is_down || is_filtered || rng.below(100) < self.loss_percent;
        (!is_lost).then(|| self.delay * (90 + rng.below(21) as u32) / 100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thin_link_spaces_its_packets_and_drops_a_long_backlog() {
        let ms = Duration::from_millis;
        let rate = Some(1_000);
        let mut wire = Wire::default();
        let arrivals: Vec<_> = (0..100)
            .filter_map(|_| wire.send(rate, 1_250, ms(0), ms(40)))
            .collect();
        assert_eq!(
            arrivals,
            (5..26).map(|step| ms(10 * step)).collect::<Vec<_>>()
        );
        assert_eq!(wire.send(rate, 1_250, ms(1_000), ms(40)), Some(ms(1_050)));
    }

    #[test]
    fn each_disturbance_takes_its_share_of_the_packets() {
        let intact = Link::default();
        for (link, port, passing) in [
            (intact, PEER_PORTS.start, 1000..=1000),
            (
                Link {
                    is_cut: true,
                    ..intact
                },
                40_000,
                0..=0,
            ),
            (
                Link {
                    is_port_closed: true,
                    ..intact
                },
                PEER_PORTS.start,
                0..=0,
            ),
            (
                Link {
                    is_port_closed: true,
                    ..intact
                },
                40_000,
                1000..=1000,
            ),
            (
                Link {
                    flap: Some(Duration::from_millis(100)),
                    ..intact
                },
                40_000,
                500..=500,
            ),
            (
                Link {
                    loss_percent: 5,
                    ..intact
                },
                40_000,
                930..=970,
            ),
        ] {
            let mut rng = Rng::new(1);
            let passed = (0..1000)
                .filter_map(|ms| link.carry(port, Duration::from_millis(ms), &mut rng))
                .count();
            assert!(passing.contains(&passed), "{passed} of 1000 pass {link:?}");
        }
    }
}
