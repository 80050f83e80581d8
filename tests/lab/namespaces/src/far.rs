//! A machine of the lab far away: it runs `wolfpack-witness`, behind a slow line that the lab makes by hand.
//! (The kernel of the labs has no netem.)

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::clock::wait_for;
use crate::lab::{Lab, TIMEOUT};
use crate::netns::{Netns, output};
use crate::network::Wire;
use crate::process;

/// The machine's host number on the storage wire.
const HOST: u8 = 11;
/// Of so many pieces one is lost on the way, and arrives when it was sent again.
const LOSS: u32 = 40;
const RESENT: Duration = Duration::from_millis(250);
/// The port where the slow line begins.
pub const NEAR: u16 = 3346;
/// Where it ends, on the loopback.
pub const FAR: u16 = 3345;

/// The machine.
#[derive(Debug)]
pub struct FarWitness {
    ns: Netns,
    program: PathBuf,
    dir: PathBuf,
    server: Child,
    // Ends when it is dropped.
    _line: SlowLine,
}

impl FarWitness {
    /// Starts it. Each byte takes `delay` in each direction, and some are lost at first.
    ///
    /// # Errors
    /// The program is not built, or does not start.
    pub fn start(lab: &Lab, delay: Duration) -> Result<Self> {
        Self::start_program(lab, delay, lab.binaries.directory().join("wolfpack-witness"))
    }

    /// Starts the witness of another release.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_program(lab: &Lab, delay: Duration, program: PathBuf) -> Result<Self> {
        ensure!(program.is_file(), "'{}' is missing: build it", program.display());
        let ns = Netns::create(&format!("{}-far", lab.prefix()))?;
        lab.switch.plug(&ns, "far", Wire::Storage, HOST)?;
        let dir = lab.dir().join("far");
        std::fs::create_dir_all(dir.join("state"))?;
        let line = SlowLine::start(&ns, delay)?;
        let server = command(&ns, &program, &dir)?.spawn().context("starting wolfpack-witness")?;
        let far = Self { ns, program, dir, server, _line: line };
        far.wait_ready()?;
        Ok(far)
    }

    /// Its machine.
    #[must_use]
    pub const fn netns(&self) -> &Netns {
        &self.ns
    }

    /// Its process.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.server.id()
    }

    fn wait_ready(&self) -> Result<()> {
        wait_for("wolfpack-witness", TIMEOUT, || {
            self.ask(&["status"]).map_err(|e| format!("{e:#}"))
        })
        .map(drop)
    }

    /// Runs `wolfpack-witness` on it; what it printed.
    ///
    /// # Errors
    /// What it said.
    pub fn ask(&self, args: &[&str]) -> Result<String> {
        let socket = self.dir.join("control").display().to_string();
        let program = self.program.display().to_string();
        output(&program, &[&["--socket", &socket], args].concat(), None)
    }

    /// A line for one cluster, which leads over the slow line.
    ///
    /// # Errors
    /// What `wolfpack-witness` said.
    pub fn invite(&self, name: &str) -> Result<String> {
        let address = format!("{}:{NEAR}", Wire::Storage.address(HOST));
        let line = self.ask(&["invite", name, "--address", &address, "--size", "100"])?;
        Ok(line.trim().to_owned())
    }

    /// Waits until its status has these words.
    ///
    /// # Errors
    /// It does not come to that.
    pub fn wait_status(&self, words: &str) -> Result<()> {
        wait_for(&format!("'{words}' in the status of the witness"), TIMEOUT, || {
            let said = self.ask(&["status"]).map_err(|e| format!("{e:#}"))?;
            if said.contains(words) { Ok(()) } else { Err(said) }
        })
    }

    /// Restarts it as the lab's own program, with the files that it has.
    ///
    /// # Errors
    /// It does not start.
    pub fn upgrade(&mut self, lab: &Lab) -> Result<()> {
        self.program = lab.binaries.directory().join("wolfpack-witness");
        self.restart_after(|_| Ok(()))
    }

    /// Kills the program, does something to its files, and starts it again.
    ///
    /// # Errors
    /// That fails, or it does not start.
    pub fn restart_after(&mut self, meanwhile: impl FnOnce(PathBuf) -> Result<()>) -> Result<()> {
        self.server.kill()?;
        self.server.wait()?;
        meanwhile(self.dir.join("state"))?;
        self.server = command(&self.ns, &self.program, &self.dir)?.spawn()?;
        self.wait_ready()
    }
}

fn command(ns: &Netns, program: &Path, dir: &Path) -> Result<Command> {
    let mut command = ns.command(program)?;
    command.arg("--socket").arg(dir.join("control")).arg("serve");
    command.arg("--state-dir").arg(dir.join("state")).args(["--port", &FAR.to_string()]);
    process::log_to(&mut command, &dir.join("witness.log"))?;
    Ok(command)
}

impl Drop for FarWitness {
    fn drop(&mut self) {
        // It may be dead already, which is as good.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

/// Carries connections from one port to the other, late.
#[derive(Debug)]
pub struct SlowLine {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<Result<Result<()>>>>,
}

impl SlowLine {
    /// Starts it in a namespace.
    ///
    /// # Errors
    /// The namespace is gone.
    pub fn start(ns: &Netns, delay: Duration) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let carry = move || -> Result<()> {
            let near = TcpListener::bind((Ipv4Addr::UNSPECIFIED, NEAR))?;
            near.set_nonblocking(true)?;
            while !stopped.load(Ordering::Acquire) {
                match near.accept() {
                    Ok((stream, _)) => {
                        stream.set_nonblocking(false)?;
                        let far = SocketAddr::from(([127, 0, 0, 1], FAR));
                        // Refused while the server is down: the node's connection is closed too.
                        if let Ok(other) = TcpStream::connect(far) {
                            join(&stream, &other, delay)?;
                            join(&other, &stream, delay)?;
                        }
                    }
                    Err(e) if e.kind() == ErrorKind::WouldBlock => sleep(Duration::from_millis(5)),
                    Err(e) => return Err(e.into()),
                }
            }
            Ok(())
        };
        let thread = Some(ns.thread("lab-slow-line", carry)?);
        Ok(Self { stop, thread })
    }
}

impl Drop for SlowLine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take()
            && let Ok(Ok(Err(e)) | Err(e)) = thread.join()
        {
            eprintln!("the slow line had failed: {e:#}");
        }
    }
}

/// Carries what one end says to the other, in threads that end with the connection.
fn join(from: &TcpStream, to: &TcpStream, delay: Duration) -> Result<()> {
    let (mut from, to) = (from.try_clone()?, to.try_clone()?);
    to.set_nodelay(true)?;
    let (sender, pieces) = channel();
    spawn(move || {
        let (mut piece, mut count) = ([0; 16 << 10], 0);
        while let Ok(length @ 1..) = from.read(&mut piece) {
            count = (count + 1) % LOSS;
            let due = Instant::now() + delay + if count == 0 { RESENT } else { Duration::ZERO };
            if sender.send((due, piece[..length].to_vec())).is_err() {
                return;
            }
        }
    });
    spawn(move || deliver(to, &pieces));
    Ok(())
}

fn deliver(mut to: TcpStream, pieces: &Receiver<(Instant, Vec<u8>)>) {
    for (due, piece) in pieces {
        sleep(due.saturating_duration_since(Instant::now()));
        if to.write_all(&piece).is_err() {
            break;
        }
    }
    // The other end may be gone already.
    let _ = to.shutdown(Shutdown::Both);
}
