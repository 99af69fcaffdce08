//! The counters: this program starts itself under Callgrind, and reads the profile of each thread.

use std::{
    env, fs,
    path::Path,
    process::{self, Command, Stdio},
};

use anyhow::{Context, Result, ensure};

use crate::stage::{Stage, Stages};

/// The variable that names the counters of `copies.c`.
const COPIES_FILE: &str = "COPIES_FILE";
const COUNTER_COUNT: usize = 1 << 16;

/// The last cache has the size of one core's own, and is the same on every machine.
const OPTIONS: &str = "--quiet --tool=callgrind --instr-atstart=no --separate-threads=yes --compress-strings=no \
                       --cache-sim=yes --I1=32768,8,64 --D1=32768,8,64 --LL=1048576,16,64";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) instructions: u64,
    pub(crate) misses: u64,
    pub(crate) allocations: u64,
    pub(crate) copied_bytes: u64,
}

pub(crate) fn is_inside() -> bool {
    env::var_os(COPIES_FILE).is_some()
}

/// Runs a load under Callgrind, and returns the counts of each stage.
pub(crate) fn profile(folder: &Path, load: &str) -> Result<[Counts; Stage::ALL.len()]> {
    let scratch = tempfile::tempdir()?;
    let path = |name: &str| scratch.path().join(name);
    fs::create_dir_all(folder)?;
    fs::write(path("copies.c"), include_str!("copies.c"))?;
    fs::write(path("counters"), vec![0; COUNTER_COUNT * size_of::<u64>()])?;
    let flags = "-O2 -Wall -Wextra -Werror -fno-builtin -shared -fPIC -o copies.so copies.c";
    run(Command::new("cc").args(flags.split(' ')).current_dir(&scratch))?;
    run(Command::new("valgrind")
        .args(OPTIONS.split(' '))
        .arg(format!("--log-file={}", folder.join("valgrind.log").display()))
        .arg(format!("--callgrind-out-file={}", path("thread").display()))
        .args([&env::current_exe()?, scratch.path(), Path::new(load)])
        .envs([("LD_PRELOAD", path("copies.so")), (COPIES_FILE, path("counters"))]))?;
    let mut counts = [Counts::default(); Stage::ALL.len()];
    for (stage, line) in counts.iter_mut().zip(fs::read_to_string(path("copied"))?.lines()) {
        stage.copied_bytes = line.parse()?;
    }
    // Thread 1 is the client, and those behind the stages belong to the engines.
    for file in fs::read_dir(&scratch)? {
        let name = file?.file_name().to_string_lossy().into_owned();
        let Some(Ok(thread @ 2_usize..)) = name.strip_prefix("thread-").map(str::parse) else { continue };
        let (stage, text) =
            (*Stage::ALL.get(thread - 2).unwrap_or(&Stage::Engine), fs::read_to_string(path(&name))?);
        add_profile(&text, &mut counts[stage as usize])?;
        fs::write(folder.join(format!("{}-{thread}.out", stage.name())), text)?;
    }
    let server = counts[Stage::Server as usize];
    ensure!(server.allocations > 0 && server.copied_bytes > 0, "a counter does not work: {server:?}");
    Ok(counts)
}

fn run(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("cannot start {command:?}"))?;
    ensure!(status.success(), "{command:?} failed: {status}");
    Ok(())
}

/// Adds up a profile, without the cost of `copies.c`.
fn add_profile(text: &str, counts: &mut Counts) -> Result<()> {
    let (mut object, mut caller, mut callee, mut lines) = ("", "", "", text.lines());
    while let Some(line) = lines.next() {
        match line.split_once('=') {
            Some(("ob", name)) => object = name,
            Some(("fn", name)) => caller = name,
            Some(("cfn", name)) => callee = name,
            Some(("calls", rest)) => {
                if allocates(callee) && !is_of_allocator(caller) {
                    counts.allocations += rest.split(' ').next().unwrap_or_default().parse::<u64>()?;
                }
                // The next line repeats the callee's own cost.
                lines.next();
            }
            None if line.starts_with(|it| matches!(it, '0'..='9' | '+' | '-' | '*'))
                && !object.ends_with("copies.so") =>
            {
                // A position, then three accesses, their misses in the first caches, and their misses in the last.
                let events: Vec<u64> =
                    line.split_whitespace().skip(1).map(str::parse).collect::<Result<_, _>>()?;
                counts.instructions += events.first().unwrap_or(&0);
                counts.misses += events.iter().skip(6).sum::<u64>();
            }
            Some(_) | None => {}
        }
    }
    Ok(())
}

fn is_of_allocator(function: &str) -> bool {
    ["mi_", "_mi_", "operator new", "malloc", "calloc", "realloc"].iter().any(|it| function.starts_with(it))
}

fn allocates(function: &str) -> bool {
    is_of_allocator(function)
        && (function.contains("alloc") || function.contains("new"))
        && !function.contains("size")
}

/// Counts while `work` runs, inside the process that [`profile`] has started.
pub(crate) fn measure(scratch: &Path, stages: &Stages, work: &mut dyn FnMut() -> Result<()>) -> Result<()> {
    let before = copied_bytes(scratch, stages)?;
    instrument("on")?;
    work()?;
    instrument("off")?;
    let after = copied_bytes(scratch, stages)?;
    let lines: Vec<_> =
        after.iter().zip(before).map(|(after, before)| (after - before).to_string()).collect();
    Ok(fs::write(scratch.join("copied"), lines.join("\n"))?)
}

fn instrument(state: &str) -> Result<()> {
    let args = [&format!("--pid={}", process::id()), "--max-invoke-ms=0", "instrumentation", state];
    let mut vgdb = Command::new("vgdb").args(args).env_remove("LD_PRELOAD").stderr(Stdio::null()).spawn()?;
    // Valgrind looks for commands only while the program runs.
    while vgdb.try_wait()?.is_none() {}
    ensure!(vgdb.wait()?.success(), "vgdb cannot turn Callgrind {state}");
    Ok(())
}

/// Returns the bytes that each stage has copied so far.
fn copied_bytes(scratch: &Path, stages: &Stages) -> Result<Vec<u64>> {
    let own_place = || -> Result<usize> {
        let link = fs::read_link("/proc/thread-self")?;
        Ok(link.file_name().unwrap_or_default().to_string_lossy().parse::<usize>()? % COUNTER_COUNT)
    };
    let file = fs::read(scratch.join("counters"))?;
    let mut counters: Vec<_> = file.as_chunks().0.iter().copied().map(u64::from_ne_bytes).collect();
    counters[own_place()?] = 0;
    let take = |stage| Ok(std::mem::take(&mut counters[stages.run(stage, own_place)?]));
    let mut copied = Stage::ALL.into_iter().map(take).collect::<Result<Vec<_>>>()?;
    copied[Stage::Engine as usize] += counters.iter().sum::<u64>();
    Ok(copied)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_counts_each_cost_and_each_allocation_once() {
        let text = "summary: 999\nob=/counts\nfn=put\n0 100 9 9 9 9 9 1 2 3\ncfn=mi_malloc_aligned\ncalls=4 0\n0 50\n\
                    cfn=mi_free\ncalls=4 0\n0 7\nfn=mi_malloc_aligned\n+3 50\ncfn=_mi_malloc_generic\ncalls=1 0\n* 5\n\
                    ob=/copies.so\nfn=memcpy\n0 30\n";
        let mut counts = Counts::default();
        add_profile(text, &mut counts).unwrap();
        assert_eq!(counts, Counts { instructions: 150, misses: 6, allocations: 4, copied_bytes: 0 });
    }
}
