//! All registers of a machine. Each is one file in the state directory, under the name that was
//! given to `invite`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

use nix::sys::statvfs::statvfs;
use wolfpack_host::lock;
use wolfpack_netdrv::join::{TokenName, TokenSecret};
use wolfpack_types::config::valid_name;
use wolfpack_types::membership::WITNESS_NODES_MAX;
use zeroize::Zeroizing;

use crate::BLOCK;
use crate::register::{Register, Report, random};
use crate::store::{Store, fit};

const EXTENSION: &str = "witness";
/// Registers of one machine.
const REGISTERS_MAX: usize = 1000;
/// MiB of a register: the smallest has room for the least that a witness keeps.
pub(crate) const SIZES_MIB: std::ops::RangeInclusive<u64> = 100..=16_384;

/// Whether there is room for the addresses that the witness is to connect to.
pub(crate) fn check_calls(calls: &[String]) -> Result<(), String> {
    if calls.len() <= usize::from(WITNESS_NODES_MAX) && fit(calls) {
        return Ok(());
    }
    Err(format!(
        "these are too many or too long addresses: a witness is for {WITNESS_NODES_MAX} nodes"
    ))
}

/// The registers.
#[derive(Debug)]
pub(crate) struct Registers {
    directory: PathBuf,
    all: Mutex<BTreeMap<String, Arc<Register>>>,
    /// Files that cannot be used, and why.
    damaged: Vec<(String, String)>,
}

impl Registers {
    /// Opens what is there.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub(crate) fn open(directory: PathBuf) -> io::Result<Self> {
        let mut all = BTreeMap::new();
        let mut damaged = Vec::new();
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            let name = path.file_stem().and_then(|name| name.to_str()).unwrap_or_default();
            if path.extension().is_none_or(|e| e != EXTENSION) || !valid_name(name) {
                continue;
            }
            let name = name.to_owned();
            match Store::open(&path) {
                Ok(store) => {
                    all.insert(name.clone(), Arc::new(Register::new(name, store)));
                }
                Err(e) => {
                    tracing::error!("{}: {e}", path.display());
                    damaged.push((name, e.to_string()));
                }
            }
        }
        Ok(Self { directory, all: Mutex::new(all), damaged })
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Register>>> {
        lock(&self.all)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(format!("{name}.{EXTENSION}"))
    }

    /// Whose line it is.
    pub(crate) fn find(&self, token: TokenName) -> Option<(Arc<Register>, TokenSecret)> {
        let all = self.lock();
        let register = all.values().find(|register| register.token == token)?;
        Some((Arc::clone(register), register.secret.clone()))
    }

    /// Makes a register for one cluster; its secret. The witness connects to `calls`; none: the nodes connect to it.
    ///
    /// # Errors
    /// What is wrong, in words.
    pub(crate) fn invite(
        &self,
        name: &str,
        mib: u64,
        calls: Vec<String>,
    ) -> Result<TokenSecret, String> {
        if !valid_name(name) {
            return Err(format!(
                "'{}' is not a valid name: use 1 to 63 letters, digits, '-', '_' and '.'",
                name.escape_debug()
            ));
        }
        if !SIZES_MIB.contains(&mib) {
            let least = SIZES_MIB.start();
            let most = SIZES_MIB.end();
            return Err(format!("{mib} MiB: the size must be {least} to {most} MiB"));
        }
        check_calls(&calls)?;
        let mut all = self.lock();
        if all.contains_key(name) || self.path(name).exists() {
            return Err(format!(
                "there is a witness for '{name}' already: choose another name, or remove it first with \
                 'wolfpack-witness remove {name}'"
            ));
        }
        if all.len() >= REGISTERS_MAX {
            return Err(format!("this machine is the witness of {REGISTERS_MAX} clusters already"));
        }
        self.check_room(&all, mib)?;
        let mut secret = Zeroizing::new([0; 16]);
        getrandom::fill(secret.as_mut_slice()).map_err(|e| e.to_string())?;
        let blocks = (mib << 20) / BLOCK as u64;
        let store = Store::create(&self.path(name), secret.clone(), blocks, random(), calls);
        let store =
            store.map_err(|e| format!("cannot create {}: {e}", self.path(name).display()))?;
        all.insert(name.to_owned(), Arc::new(Register::new(name.to_owned(), store)));
        Ok(secret)
    }

    /// What was promised to all must fit: else one cluster could take the room of another.
    fn check_room(&self, all: &BTreeMap<String, Arc<Register>>, mib: u64) -> Result<(), String> {
        let about = statvfs(&self.directory).map_err(|e| e.to_string())?;
        let free = about.blocks_available().saturating_mul(about.fragment_size()) >> 20;
        let reports = all.values().map(|register| register.report());
        let promised: u64 = reports.map(|r| r.size.saturating_sub(r.used) >> 20).sum();
        if free >= promised + mib {
            return Ok(());
        }
        Err(format!(
            "{} has {free} MiB free, of which {promised} are promised to other clusters: free some space, or choose \
             less with --size (at least {})",
            self.directory.display(),
            SIZES_MIB.start()
        ))
    }

    /// The register of this name; an error says where to find the names.
    pub(crate) fn named(&self, name: &str) -> Result<Arc<Register>, String> {
        let found = self.lock().get(name).cloned();
        found.ok_or_else(|| {
            let name = name.escape_debug();
            format!("there is no witness for '{name}': see 'wolfpack-witness status'")
        })
    }

    /// All registers.
    pub(crate) fn all(&self) -> Vec<Arc<Register>> {
        self.lock().values().cloned().collect()
    }

    /// Deletes a register. Its line is good for nothing any more; these connections were its sessions.
    ///
    /// # Errors
    /// There is none, or the file cannot be deleted.
    pub(crate) fn remove(&self, name: &str) -> Result<Vec<u64>, String> {
        let known = self.named(name);
        if !self.damaged.iter().any(|(damaged, _)| damaged == name) {
            known.as_ref().map_err(Clone::clone)?;
        }
        fs::remove_file(self.path(name))
            .and_then(|()| File::open(&self.directory)?.sync_all())
            .map_err(|e| format!("cannot delete {}: {e}", self.path(name).display()))?;
        self.lock().remove(name);
        Ok(known.map_or_else(|_| Vec::new(), |register| register.remove()))
    }

    /// An administrator says that a register has everything.
    ///
    /// # Errors
    /// There is none, or it is known that something is missing.
    pub(crate) fn trust(&self, name: &str) -> Result<(), String> {
        self.named(name)?.trust()
    }

    /// How all are, and what cannot be used.
    pub(crate) fn report(&self) -> (Vec<Report>, Vec<&(String, String)>) {
        let all = self.all();
        let damaged = self.damaged.iter().filter(|(name, _)| self.path(name).exists());
        (all.iter().map(|register| register.report()).collect(), damaged.collect())
    }
}
