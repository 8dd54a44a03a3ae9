//! The configuration of a virtual machine, and its translation for QEMU and the guest.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::Trouble;
use super::bed::{Bed, KERNELS, Kernel};
use super::persistent::Persistent;
use super::running::{End, Running, broken};

/// Two addresses of one guest, so that both ends of a connection can be in the same guest.
pub(super) const ADDRESSES: [&str; 2] = ["10.1.1.1", "10.1.1.2"];

/// The size of the disk. Its image is sparse.
const DISK_BYTES: u64 = 1 << 30;

/// The software RDMA adapter in the guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Net {
    /// No adapter, only `lo`.
    None,
    /// RoCE.
    Rxe,
    /// iWARP, which does not guarantee the order of placement.
    Siw,
}

/// One end of a cable between two machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cable {
    /// The Unix socket on the host that carries the traffic.
    pub(super) socket: PathBuf,
    /// 0 for the machine that starts first, 1 for the other. It is also the index of the machine's
    /// address in [`ADDRESSES`].
    pub(super) end: usize,
}

impl Cable {
    fn options(&self) -> [String; 4] {
        let (socket, end) = (self.socket.display(), self.end);
        let server = if end == 0 { "on" } else { "off" };
        [
            "-netdev".to_owned(),
            format!("stream,id=cable,server={server},addr.type=unix,addr.path={socket}"),
            "-device".to_owned(),
            format!("virtio-net-pci,netdev=cable,mac=52:54:00:00:00:0{end},host_mtu=4200,romfile="),
        ]
    }
}

/// How the guest uses its NVDIMM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Dax {
    /// Not at all.
    None,
    /// As `/dev/dax0.0`.
    Device,
    /// As an ext4 file system on `/mnt/pmem`, whose files are mapped without a page cache.
    Files,
}

/// The configuration of a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Machine {
    pub(super) kernel: Kernel,
    pub(super) net: Net,
    pub(super) dax: Dax,
    pub(super) persistent: Persistent,
    /// The image of the disk `/dev/vda`, if that is to outlast the machine.
    pub(super) disk: Option<PathBuf>,
    /// The cable to another machine, if any. The RDMA adapter then uses it, and has only one
    /// address.
    pub(super) cable: Option<Cable>,
    /// The guest's memory in MiB, without the NVDIMM.
    pub(super) memory: u32,
    /// Time limit, after which QEMU is killed.
    pub(super) limit: Duration,
    /// Folders of the host that the guest sees under the same paths.
    pub(super) shared: Vec<PathBuf>,
}

impl Default for Machine {
    fn default() -> Self {
        Self {
            kernel: KERNELS[0],
            net: Net::None,
            dax: Dax::None,
            persistent: Persistent::default(),
            disk: None,
            cable: None,
            memory: 1536,
            limit: Duration::from_secs(300),
            shared: Vec::new(),
        }
    }
}

/// Receives the output of the guest's two streams.
pub(super) type Sink<'a> = &'a mut dyn FnMut(Stream, &[u8]) -> io::Result<()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Out,
    Err,
}

impl Machine {
    /// Boots, runs a command in `folder`, and waits for its end.
    pub(super) fn run(&self, folder: &Path, words: &[&str], sink: Sink<'_>) -> Result<End, Trouble> {
        Ok(self.start(folder, words)?.finish(sink)?)
    }

    /// Boots, and starts a command in `folder`.
    pub(super) fn start(&self, folder: &Path, words: &[&str]) -> Result<Running, Trouble> {
        let bed = Bed::ready(self.kernel)?;
        let run = bed.run_folder().map_err(broken)?;
        fs::write(run.path().join("start"), self.script(folder, words)).map_err(broken)?;
        if self.net == Net::Siw {
            fs::copy(bed.siw(self.kernel)?, run.path().join("siw.ko")).map_err(broken)?;
        }
        let persistent = self.persistent.prepare(&bed, run.path(), self.memory)?;
        let child = self.qemu(&bed, run.path(), &persistent).map_err(broken)?;
        Ok(Running::new(child, run, self.limit))
    }

    /// The script that the guest executes after booting: the settings of this run, then a common
    /// part.
    fn script(&self, folder: &Path, words: &[&str]) -> String {
        let mounts: String = (self.shared.iter().enumerate())
            .map(|(number, path)| {
                let path = quoted(&path.to_string_lossy());
                format!(
                    "    mkdir -p {path}\n    mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000,cache=mmap share{number} {path}\n"
                )
            })
            .collect();
        let command: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        format!(
            "net={}\ndax={}\ninterface={}\naddresses='{}'\nshare() {{\n    :\n{mounts}}}\nprogram() {{\n    cd {} && exec {}\n}}\n{}",
            match self.net {
                Net::None => "none",
                Net::Rxe => "rxe",
                Net::Siw => "siw",
            },
            match self.dax {
                Dax::None => "none",
                Dax::Device => "device",
                Dax::Files => "files",
            },
            if self.cable.is_some() { "eth0" } else { "rdma0" },
            match &self.cable {
                Some(cable) => ADDRESSES[cable.end].to_owned(),
                None => ADDRESSES.join(" "),
            },
            quoted(&folder.to_string_lossy()),
            command.join(" "),
            include_str!("../../../lab/vm/start.sh"),
        )
    }

    fn qemu(&self, bed: &Bed, run: &Path, persistent: &[String]) -> io::Result<Child> {
        let share = |tag: &str, path: &Path| {
            let path = path.display();
            [
                "-virtfs".to_owned(),
                format!("local,path={path},mount_tag={tag},security_model=none,multidevs=remap"),
            ]
        };
        // The kernel kills QEMU when this process ends, for whatever reason.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).args(bed.qemu());
        command.args(["-machine", "q35,nvdimm=on,nvdimm-persistence=mem-ctrl"]);
        command.args(["-accel", "tcg,thread=multi", "-cpu", "max,la57=off", "-smp", "2"]);
        command.args(["-m", &format!("{}M,slots=2,maxmem=4G", self.memory)]);
        command.args(["-nodefaults", "-display", "none", "-no-reboot"]);
        command.args(["-append", "console=ttyS0 panic=-1 quiet"]);
        command.args(["-device", "isa-debug-exit,iobase=0x501,iosize=1"]);
        command
            .arg("-serial")
            .arg(format!("file:{}", run.join("console").display()));
        command.args(["-device", "virtio-serial-pci"]);
        command.args(["-chardev", "file,id=out,path=/proc/self/fd/1"]);
        command.args(["-device", "virtserialport,chardev=out,nr=1"]);
        command.args(["-chardev", "file,id=err,path=/proc/self/fd/2"]);
        command.args(["-device", "virtserialport,chardev=err,nr=2"]);
        command.args(persistent);
        if let Some(cable) = &self.cable {
            command.args(cable.options());
        }
        let disk = self.disk.clone().unwrap_or_else(|| run.join("disk"));
        fs::File::options()
            .append(true)
            .create(true)
            .open(&disk)?
            .set_len(DISK_BYTES)?;
        // Only the guest loses power, so the host need not flush.
        command.arg("-drive").arg(format!(
            "file={},if=none,id=disk,format=raw,cache=unsafe",
            disk.display()
        ));
        command.args(["-device", "virtio-blk-pci,drive=disk"]);
        command.args(share("machine", run));
        for (number, path) in self.shared.iter().enumerate() {
            command.args(share(&format!("share{number}"), path));
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
    }
}

/// Copies each stream to the same stream of this process.
pub(super) fn show(stream: Stream, piece: &[u8]) -> io::Result<()> {
    match stream {
        Stream::Out => {
            let mut out = io::stdout().lock();
            out.write_all(piece)?;
            out.flush()
        }
        Stream::Err => io::stderr().write_all(piece),
    }
}

/// Quotes a word for bash.
pub(super) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bash_reads_every_word_back() {
        let words = ["plain", "two words", "it's", "$HOME `x` \"y\" \\", ""];
        let line: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        let mut bash = Command::new("bash");
        bash.args(["-c", &format!("printf '%s\\n' {}", line.join(" "))]);
        let output = bash.output().expect("bash is there");
        let read: Vec<&str> = std::str::from_utf8(&output.stdout)
            .expect("text")
            .lines()
            .collect();
        assert_eq!(read, words);
    }
}
