//! Runs a target on its corpus and on inputs from the [`Mutator`].

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use registry::api::grpc::observe::methods;

use crate::MEMORY;
use crate::mutate::Mutator;
use crate::seeds;
use crate::targets::{TARGETS, Target, chunks};

/// The time limit per input: a thousand times the usual, to allow for a busy machine.
const INPUT_TIMEOUT: Duration = Duration::from_secs(20);

/// The fixed allocation budget per input, for buffers and for decoding and re-encoding a state.
const MEMORY_BYTES: usize = 48 << 20;
/// The additional allocation budget per input byte.
const MEMORY_FACTOR: usize = 32;

/// Without `FUZZ_SECONDS` the inputs are deterministic, so that only a code change can make a test fail.
const SEED: u64 = 1;

/// Memory is measured process-wide, so only one target may run at a time.
static EXCLUSIVE: Mutex<()> = Mutex::new(());

/// The corpus directory of a target.
fn directory(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz/corpus").join(target)
}

/// Runs the target of this name.
pub(crate) fn run(name: &str) {
    let _exclusive = EXCLUSIVE.lock();
    let target = TARGETS.into_iter().find(|target| target.name == name).expect("a target");
    let directory = directory(name);
    seeds::write(&directory, name);
    let corpus = read(&directory);
    let watchdog = Watchdog::start(target, directory);
    for (path, input) in &corpus {
        let is_accepted = watchdog.run(input);
        assert!(is_accepted || !is_valid(path), "{} must be accepted", path.display());
    }
    let inputs: Vec<_> = corpus.into_iter().map(|(_, input)| input).collect();

    let time = env_number("FUZZ_SECONDS").map(Duration::from_secs);
    let fresh = || if time.is_some() { rand::random() } else { SEED };
    let seed = env_number("FUZZ_SEED").unwrap_or_else(fresh);
    println!("{name}: FUZZ_SEED={seed}");
    let mut mutator = Mutator::new(seed, target.is_text);
    let (begun, mut tried, mut accepted) = (Instant::now(), 0_u32, 0_u32);
    while time.map_or(tried < target.runs, |time| begun.elapsed() < time) {
        accepted += u32::from(watchdog.run(&mutator.next(&inputs)));
        tried += 1;
    }
    let took = begun.elapsed();
    let rate = f64::from(tried) / took.as_secs_f64();
    println!("{name}: {tried} inputs in {took:.1?}, {rate:.0}/s, {accepted} accepted");
    // Otherwise the inputs exercised only the first validation step.
    assert!(accepted > tried / 100, "hardly any input was accepted: the mutations are too coarse");
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} must be a number")))
}

/// Whether the corpus file must be accepted.
fn is_valid(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "valid")
}

/// Reads all inputs in a directory, sorted by name.
fn read(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let files =
        std::fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let mut paths: Vec<_> = files.map(|file| file.expect("a directory entry").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "{} has no inputs", directory.display());
    paths
        .into_iter()
        .map(|path| (path.clone(), std::fs::read(path).expect("the input is readable")))
        .collect()
}

#[test]
fn every_method_has_a_valid_request_in_the_corpus() {
    let _exclusive = EXCLUSIVE.lock();
    let inputs = ["client_request", "node_request"].map(|target| read(&directory(target))).concat();
    let valid = inputs.iter().filter(|(path, _)| is_valid(path));
    let known: BTreeSet<&[u8]> = valid.map(|(_, input)| chunks::split(input)[0]).collect();
    let own = methods().filter(|method| method.starts_with("registry."));
    let missing: Vec<&str> = own.filter(|method| !known.contains(method.as_bytes())).collect();
    assert!(
        missing.is_empty(),
        "add one of each to tests/fuzz/seeds, and run it with REWRITE=1: {missing:?}"
    );
}

/// The start time and bytes of the running input.
type Running = Option<(Instant, Vec<u8>)>;

/// Runs a target under a watchdog thread. On an endless loop, the watchdog saves the input and exits the
/// process.
struct Watchdog {
    target: Target,
    directory: PathBuf,
    running: Arc<Mutex<Running>>,
}

impl Watchdog {
    fn start(target: Target, directory: PathBuf) -> Self {
        let running = Arc::<Mutex<Running>>::default();
        let (watchdog, corpus_directory) = (Arc::downgrade(&running), directory.clone());
        thread::spawn(move || {
            while let Some(running) = watchdog.upgrade() {
                if let Some((begun, input)) = &*running.lock()
                    && begun.elapsed() > INPUT_TIMEOUT
                {
                    eprintln!(
                        "an input takes more than {INPUT_TIMEOUT:?}: {}",
                        save(&corpus_directory, input).display()
                    );
                    std::process::exit(1);
                }
                drop(running);
                thread::sleep(Duration::from_millis(100));
            }
        });
        Self { target, directory, running }
    }

    fn set_running(&self, running: Running) {
        *self.running.lock() = running;
    }

    /// Runs the target on an input, and returns whether it was accepted.
    fn run(&self, input: &[u8]) -> bool {
        self.set_running(Some((Instant::now(), input.to_vec())));
        MEMORY.reset_peak_usage();
        let before = MEMORY.current_usage();
        let outcome = catch_unwind(AssertUnwindSafe(|| (self.target.run)(input)));
        let used = MEMORY.peak_usage().saturating_sub(before);
        self.set_running(None);
        let budget = MEMORY_BYTES + MEMORY_FACTOR * input.len();
        match outcome {
            Ok(is_accepted) if used <= budget => is_accepted,
            Ok(_) => {
                let (used, input_path) = (used >> 10, save(&self.directory, input));
                panic!("{} bytes take {used} KiB of memory: {}", input.len(), input_path.display())
            }
            Err(_) => panic!("the target panicked (see above) on {}", save(&self.directory, input).display()),
        }
    }
}

/// Saves an input in the corpus, named after its checksum.
fn save(directory: &Path, input: &[u8]) -> PathBuf {
    let path = directory.join(format!("found-{:08x}", crc32c::crc32c(input)));
    std::fs::write(&path, input).expect("the directory is writable");
    path
}
