//! The guest's NVDIMM: the files that hold its contents, and what they lose at a power cut. See
//! `lab/vm/power.c`.

use std::fs::{self, File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Trouble;
use super::bed::{Bed, quiet};
use crate::step::{Failure, root};

/// The guest's address of its NVDIMM. It is 4 GiB as long as the guest's other memory ends below
/// that.
const ADDRESS: u64 = 4 << 30;

/// The guest's NVDIMM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Persistent {
    /// Size in MiB.
    pub(super) size: u32,
    /// The file that keeps the contents between machines. Without it they are lost with the
    /// machine.
    pub(super) image: Option<PathBuf>,
    /// The image receives only data that was written back and fenced, as after a power cut.
    pub(super) lossy: bool,
    /// Simulates many power cuts in one run.
    pub(super) cuts: Option<Cuts>,
}

/// Power cuts that are logged while the guest continues to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cuts {
    /// The log of persistent writes and of the cuts between them.
    pub(super) log: PathBuf,
    /// The file in which the guest's program records acknowledgements. The first cut comes after
    /// the first record.
    pub(super) acknowledged: PathBuf,
    /// Cuts the power before every n-th fence that makes data persistent.
    pub(super) every: u32,
    /// Selects the cache lines that survive without a flush.
    pub(super) seed: u64,
    /// A feature that the guest's processor lacks: `clwb`, or `streams` (stores that bypass the
    /// caches).
    pub(super) forget: Option<&'static str>,
}

impl Default for Persistent {
    fn default() -> Self {
        Self {
            size: 256,
            image: None,
            lossy: false,
            cuts: None,
        }
    }
}

impl Persistent {
    /// Creates the images. Returns QEMU's options for them and for the guest's other memory.
    pub(super) fn prepare(&self, bed: &Bed, run: &Path, memory: u32) -> Result<Vec<String>, Trouble> {
        let image = self.image.clone().unwrap_or_else(|| run.join("persistent"));
        let size = u64::from(self.size) << 20;
        sized(&image, size)?;
        let mut options = Vec::new();
        let mut seen = image.clone();
        if self.lossy {
            // The guest uses a copy. The plugin transfers to the image only what survives a power
            // cut.
            seen = run.join("volatile");
            let copied = fs::copy(&image, &seen);
            copied.map_err(|error| Failure::check(format!("cannot copy {}", image.display()), error))?;
            let other = run.join("memory");
            sized(&other, u64::from(memory) << 20)?;
            options.extend(backend("ram", &other, memory));
            options.extend(["-machine".to_owned(), "memory-backend=ram".to_owned()]);
            let mut plugin = format!(
                "{},volatile={},persistent={},memory={},base={ADDRESS}",
                compiled(bed)?.display(),
                seen.display(),
                image.display(),
                other.display(),
            );
            if let Some(cuts) = &self.cuts {
                plugin += &format!(
                    ",log={},acknowledged={},every={},seed={}",
                    cuts.log.display(),
                    cuts.acknowledged.display(),
                    cuts.every,
                    cuts.seed
                );
                if let Some(what) = cuts.forget {
                    plugin += &format!(",forget={what}");
                }
            }
            options.extend(["-plugin".to_owned(), plugin]);
        }
        options.extend(backend("nvdimm", &seen, self.size));
        options.extend(["-device".to_owned(), "nvdimm,memdev=nvdimm".to_owned()]);
        Ok(options)
    }
}

fn backend(name: &str, file: &Path, size: u32) -> [String; 2] {
    let file = file.display();
    let object = format!("memory-backend-file,id={name},share=on,mem-path={file},size={size}M,align=2M");
    ["-object".to_owned(), object]
}

/// Creates the file if necessary and sets its length. Existing content is kept.
fn sized(path: &Path, size: u64) -> Result<(), Failure> {
    let open = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    open.and_then(|file: File| file.set_len(size))
        .map_err(|error| Failure::check(format!("cannot make {}", path.display()), error))
}

/// The compiled plugin. It is compiled again if its source has changed.
fn compiled(bed: &Bed) -> Result<PathBuf, Trouble> {
    compile(
        bed,
        "power",
        include_str!("../../../lab/vm/power.c"),
        &["-shared", "-fPIC", "-fvisibility=hidden"],
    )
}

/// Compiles a C program of `lab/vm/` with this computer's compiler. C is used only where the
/// project's rules or the purpose exclude Rust.
pub(super) fn compile(bed: &Bed, name: &str, source: &str, options: &[&str]) -> Result<PathBuf, Trouble> {
    let failed = |error| Failure::check(format!("cannot write lab/vm/{name}.c into the cache"), error);
    let folder = bed.folder("compiled").map_err(failed)?;
    let (program, known) = (folder.join(name), folder.join(format!("{name}.c")));
    if program.exists() && fs::read(&known).is_ok_and(|known| known == source.as_bytes()) {
        return Ok(program);
    }
    let mut compiler = Command::new("cc");
    compiler
        .args(["-std=gnu11", "-O2", "-o"])
        .arg(&program)
        .args(options);
    compiler.arg(root().join("lab/vm").join(format!("{name}.c")));
    quiet(&mut compiler)
        .map_err(|why| Trouble::Unavailable(format!("lab/vm/{name}.c needs a C compiler: {why}")))?;
    fs::write(&known, source).map_err(failed)?;
    Ok(program)
}
