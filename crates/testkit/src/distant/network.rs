//! A network namespace for each machine and one for their callers, joined by a router.

use std::process::Command;
use std::sync::Arc;
use std::thread;

use anyhow::{Context as _, Result, ensure};
use tun_tap::{Iface, Mode};

use super::namespace::Namespace;
use super::router::{Link, Router, address};

/// The name of the TUN device in each namespace.
const DEVICE: &str = "wire";

/// The number of the callers' namespace. Those of the machines begin at 1.
const CALLERS: u8 = 0;

/// Machines with the numbers 1, 2 and so on, each at its [`address`].
///
/// The thread that creates a network is in the callers' namespace until it drops the network. So
/// are the threads and processes that it starts meanwhile. They reach each machine without delay,
/// and nothing outside. Several networks can exist at once, each with its own thread.
#[derive(Debug)]
pub struct Network {
    /// By their numbers.
    namespaces: Vec<Namespace>,
    router: Arc<Router>,
    /// Where the creating thread was before.
    origin: Namespace,
}

impl Network {
    /// Creates `count` machines, whose links have no delay, loss or limit.
    pub fn new(count: u8) -> Result<Self> {
        let mut namespaces = Vec::new();
        let mut devices = Vec::new();
        for number in CALLERS..=count {
            let namespace = Namespace::new()?;
            devices.push(namespace.run(|| create_device(number))?);
            namespaces.push(namespace);
        }
        let origin = Namespace::current()?;
        let network = Self { namespaces, router: Arc::new(Router::new(devices)), origin };
        for number in CALLERS..=count {
            let router = network.router.clone();
            thread::spawn(move || router.receive_from(number));
        }
        let router = network.router.clone();
        thread::spawn(move || router.deliver());
        network.namespaces[usize::from(CALLERS)].enter()?;
        Ok(network)
    }

    /// The program and the arguments that run a command on `machine`, with the same process id.
    pub fn command_prefix(&self, machine: u8) -> [String; 2] {
        ["nsenter".to_owned(), format!("--net={}", self.namespaces[usize::from(machine)].path())]
    }

    /// Sets both directions between each of the machines `some` and each of the `others`.
    pub fn connect(&self, some: &[u8], others: &[u8], link: Link) {
        for &one in some {
            for &other in others {
                self.router.set_link(one, other, link);
                self.router.set_link(other, one, link);
            }
        }
    }

    /// The bytes of all IP packets that have passed between machines. Calls do not count.
    pub fn bytes_between_machines(&self) -> u64 {
        self.router.bytes_except(CALLERS)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.router.close();
        // Only the removal of its device wakes a thread that waits for a packet.
        for namespace in &self.namespaces {
            drop(namespace.run(|| ip(&format!("link delete {DEVICE}"))));
        }
        drop(self.origin.enter());
    }
}

/// Gives the namespace of the calling thread its device and its address.
fn create_device(number: u8) -> Result<Iface> {
    let device = Iface::without_packet_info(DEVICE, Mode::Tun).context("open /dev/net/tun")?;
    ip("link set lo up")?;
    ip(&format!("address add {}/24 dev {DEVICE}", address(number)))?;
    // The long queue keeps the kernel from dropping packets while the router waits for a core.
    ip(&format!("link set {DEVICE} txqueuelen 10000 up"))?;
    Ok(device)
}

fn ip(arguments: &str) -> Result<()> {
    let output = Command::new("ip").args(arguments.split(' ')).output().context("run ip")?;
    ensure!(output.status.success(), "ip {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
