//! The small guest of `tests/lab/namespaces/guest/`, and its client.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use wolfpack_host::lock;

use crate::clock::wait_for;
use crate::netns::{self, Netns};
use crate::network::Wire;

const FLAGS: &str = "-m32 -O1 -Wall -Wextra -Werror -ffreestanding -fno-pie -no-pie -fno-toplevel-reorder -fno-strict-aliasing \
    -fno-stack-protector -mgeneral-regs-only -nostdlib -static -Wl,-N,-Ttext=0x100000,--build-id=none -xc -";
const TIMEOUT: Duration = Duration::from_mins(3);

/// Compiles it.
///
/// # Errors
/// What the compiler says.
pub fn build(kernel: &Path) -> Result<()> {
    let output = format!("-o{}", kernel.display());
    netns::run(
        "cc",
        &Vec::from_iter(FLAGS.split(' ').chain([&*output])),
        Some(include_str!("../guest/guest.c")),
    )
}

/// Its definition. `disk` and `interface` are the first tags of these elements, with their sources.
#[must_use]
pub fn domain(kernel: &str, disk: &str, interface: &str) -> String {
    format!(
        "<domain type='qemu'>
  <name>erp</name><memory unit='MiB'>16</memory><features><acpi/></features>
  <os><type arch='x86_64' machine='pc'>hvm</type><kernel>{kernel}</kernel></os>
  <devices>
    {disk}<target dev='hda' bus='ide'/></disk>
    {interface}<mac address='52:54:00:00:00:90'/><model type='ne2k_pci'/><rom enabled='no'/><address type='pci' slot='3'/></interface>
    <controller type='usb' model='none'/><memballoon model='none'/>
  </devices>
</domain>
"
    )
}

/// What the client has seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    pub boots: u32,
    pub connections: u32,
    pub blocks: u32,
    /// The longest time between two answers since the last look.
    pub pause: Duration,
    /// The guest has found a wrong block, or lost one that it had acknowledged.
    is_damaged: bool,
}

/// Has the guest write one block after the other, over one connection while that lasts.
#[derive(Debug)]
pub struct Writer(Arc<Mutex<Seen>>);

fn converse(seen: &Arc<Mutex<Seen>>, last: &mut Instant, rest: Duration) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(
        &SocketAddr::from((Wire::Public.address(90), 7)),
        Duration::from_millis(500),
    )?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    lock(seen).connections += 1;
    while Arc::strong_count(seen) > 1 {
        let mut answer = [[0; 4]; 3];
        stream.write_all(b"w").and_then(|()| stream.read_exact(answer.as_flattened_mut()))?;
        let ([boots, blocks, errors], mut seen) = (answer.map(u32::from_le_bytes), lock(seen));
        seen.is_damaged |= errors > 0 || blocks <= seen.blocks;
        (seen.boots, seen.blocks, seen.pause, *last) =
            (boots, blocks, seen.pause.max(last.elapsed()), Instant::now());
        drop(seen);
        std::thread::sleep(rest);
    }
    Ok(())
}

impl Writer {
    /// `rest`: after each block.
    ///
    /// # Errors
    /// There can be no thread.
    pub fn start(client: &Netns, rest: Duration) -> Result<Self> {
        let (own, mut last) = (Self(Arc::default()), Instant::now());
        let seen = Arc::clone(&own.0);
        client.thread("writer", move || {
            while converse(&seen, &mut last, rest).is_err() && Arc::strong_count(&seen) > 1 {
                std::thread::sleep(Duration::from_millis(50));
            }
        })?;
        Ok(own)
    }

    /// Waits for more blocks.
    ///
    /// # Errors
    /// None comes, or one was wrong or lost.
    pub fn look(&self) -> Result<Seen> {
        let before = lock(&self.0).blocks;
        let seen = wait_for("the guest", TIMEOUT, || {
            Some(*lock(&self.0))
                .filter(|seen| seen.blocks > before + 3 || seen.is_damaged)
                .ok_or_else(|| "it is silent".into())
        })?;
        ensure!(!seen.is_damaged, "the guest's disk is damaged: {seen:?}");
        lock(&self.0).pause = Duration::ZERO;
        Ok(seen)
    }
}
