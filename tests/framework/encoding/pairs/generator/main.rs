//! Writes pairs of services: a random one, and the same after one to three edits.
//!
//! `PAIRS=100..560` selects the seeds. The generator knows nothing of the comparison that it tests.

mod edit;
mod model;
mod oracle;
mod print;
mod random;
mod retype;
#[allow(dead_code, unreachable_pub, reason = "the tests use the rest")]
#[path = "../../../../support/src/seed.rs"]
mod seed;

use std::{env, fs, io, path::Path};

use edit::Edit;
use model::{Streams, Type};
use random::Random;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed=PAIRS");
    let range = env::var("PAIRS").unwrap_or_else(|_| SEEDS.to_owned());
    let range = range
        .split_once("..")
        .expect("PAIRS is a range, such as 0..100");
    let [start, end] = [range.0, range.1].map(|it| it.parse::<u64>().expect("PAIRS has numbers"));
    let (mut modules, mut list) = (String::new(), String::new());
    for seed in start..end {
        let mut random = Random::new(seed);
        // The first edit depends only on the seed, so that a short range has every kind.
        let first = Edit::ALL[seed as usize % Edit::ALL.len()];
        let is_single = (seed as usize) < Edit::ALL.len();
        let (mut old, mut new) = loop {
            let mut old = random.service();
            let mut new = old.clone();
            // A test expects these pairs to be misread without the comparison, which tags and enums can prevent.
            let is_unfit = is_single
                && matches!(first, Edit::GateAlike | Edit::Alternative | Edit::Replace)
                && old.used().any(|it| it.is_tagged || it.is_enum());
            if !is_unfit && first.apply(&mut old, &mut new, &mut random) {
                break (old, new);
            }
        };
        let mut edits = vec![first];
        let count = if is_single { 1 } else { 1 + random.below(3) };
        // Some services allow no further edit.
        for _ in 0..200 {
            let edit = random.pick(&Edit::ALL);
            if edits.len() < count && edit.apply(&mut old, &mut new, &mut random) {
                edits.push(edit);
            }
        }
        let fatal = oracle::fatal_variants(&old, &new);
        let both = [&old, &new];
        let streams = Streams {
            request: both
                .iter()
                .all(|it| it.items.is_none() && it.only_argument().is_some_and(Type::is_item))
                && random.below(2) == 0,
            response: both.iter().all(|it| it.result.is_item()) && random.below(3) == 0,
        };
        let expected = oracle::expected(&old, &new, streams);
        let surplus = oracle::surplus_fields(&old, &new);
        // The versions are in two modules, where a real edit would leave the enum at its path.
        let has_package = old.error == new.error;
        modules += &print::module(&format!("old_{seed}"), seed, &old, streams, has_package);
        modules += &print::module(&format!("new_{seed}"), seed, &new, streams, has_package);
        list += &format!(
            "Pair {{ seed: {seed}, edits: \"{edits:?}\", expected: Expected::{expected}, fatal_variants: &{fatal:?}, surplus_fields: &{surplus:?}, sides: [old_{seed}::SIDE, new_{seed}::SIDE] }},\n"
        );
    }
    let folder = env::var_os("OUT_DIR").expect("cargo sets the folder");
    let text = format!("{modules}pub(crate) static PAIRS: &[Pair] = &[\n{list}];\n");
    fs::write(Path::new(&folder).join("pairs.rs"), text)
}

/// The seeds of a usual run.
const SEEDS: &str = "0..64";
