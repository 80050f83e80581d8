//! An application as a database is one: appends numbered lines to a file on the group's file system and
//! acknowledges a line only once it is on the disk.
//!
//! `wplab-append run RESOURCE FILE` writes into the mount point of the group's disk RESOURCE and keeps
//! the last acknowledged number in FILE; `wplab-append check LOG` reads the lines back: all of them
//! whole, in order and without a gap. Scenarios start the one and ask the other. With an ADDRESS
//! after FILE each acknowledged number is also sent there by UDP, where no fault of the machine can take it back.

use std::fs::{self, File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::net::UdpSocket;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

const PAUSE: Duration = Duration::from_millis(20);
const LOG: &str = "lines";

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let done = match args[..] {
        ["run", resource, acknowledged] => run(resource, Path::new(acknowledged), None),
        ["run", resource, acknowledged, to] => run(resource, Path::new(acknowledged), Some(to)),
        ["check", log] => check(Path::new(log)),
        _ => Err(anyhow::anyhow!("usage: wplab-append run RESOURCE FILE [ADDRESS] | check LOG")),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(e) => {
            eprintln!("wplab-append: {e:#}");
            ExitCode::FAILURE
        }
    }
}

fn line(number: u64) -> String {
    let body = format!("{number} {}", "x".repeat(usize::try_from(number % 200).unwrap_or(0)));
    format!("{body} {:08x}\n", crc32c::crc32c(body.as_bytes()))
}

/// The number of the last whole line, and the bytes up to its end. What a power cut has torn off was
/// never acknowledged.
fn last(text: &[u8]) -> Result<(u64, u64)> {
    let (mut number, mut end) = (0, 0);
    for found in text.split_inclusive(|&b| b == b'\n') {
        if found.last() != Some(&b'\n') {
            break;
        }
        let wanted = line(number + 1);
        if found != wanted.as_bytes() {
            bail!("line {} is {:?}", number + 1, String::from_utf8_lossy(found));
        }
        number += 1;
        end += wanted.len() as u64;
    }
    Ok((number, end))
}

fn run(resource: &str, acknowledged: &Path, to: Option<&str>) -> Result<()> {
    let variable = format!("WOLFPACK_DISK_{}", resource.to_uppercase());
    let mount = std::env::var_os(&variable).with_context(|| format!("{variable} is not set"))?;
    let path = Path::new(&mount).join(LOG);
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(&path).with_context(|| path.display().to_string())?;
    let (mut number, end) = last(&fs::read(&path)?)?;
    file.set_len(end)?;
    file.seek(SeekFrom::Start(end))?;
    // The name of a new file is as durable as its lines.
    File::open(&mount)?.sync_all()?;
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    loop {
        number += 1;
        file.write_all(line(number).as_bytes())?;
        file.sync_data()?;
        // A line that is cut is no reason to end.
        let _ = to.map(|to| socket.send_to(&number.to_be_bytes(), to));
        fs::write(acknowledged, number.to_string())?;
        std::thread::sleep(PAUSE);
    }
}

fn check(log: &Path) -> Result<()> {
    let (number, end) = last(&fs::read(log)?)?;
    ensure!(number > 0 && end > 0, "no line is there");
    println!("{number}");
    Ok(())
}
