//! Applies the corrections in `advice.txt` to the programs in `fail/`, and writes the results as modules for `advice.rs`.

use std::{
    collections::{BTreeMap, HashSet},
    env, fs, io,
    path::PathBuf,
};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=advice.txt");
    println!("cargo::rerun-if-changed=fail");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let advice = fs::read_to_string("advice.txt")?;
    let mut corrections = parse(&advice);
    let mut modules = String::new();
    let mut programs = HashSet::new();
    // The test reports these problems. A failure here would stop the build of the whole workspace.
    let mut problems = Vec::new();

    for (case, source) in cases()? {
        let Some(corrections) = corrections.remove(&*case) else {
            problems.push(format!("{case}: add a correction, or `no advice, REASON`"));
            continue;
        };
        for Correction { line, edits } in corrections {
            if matches!(edits[..], [edit] if edit.starts_with("no advice, ")) {
                continue;
            }
            match edits.into_iter().try_fold(source.clone(), apply) {
                // Many corrections result in the same program, which is compiled only once.
                Ok(program) if !programs.insert(program.replace([' ', '\n'], "")) => {}
                Ok(program) => {
                    let module = format!("{case}_line_{line}");
                    fs::write(out.join(format!("{module}.rs")), program)?;
                    modules += &format!("mod {module};\n");
                }
                Err(problem) => problems.push(format!("{case}, line {line}: {problem}")),
            }
        }
    }
    problems.extend(corrections.keys().map(|it| format!("{it}: no such case")));
    fs::write(out.join("problems.txt"), problems.join("\n"))?;
    fs::write(out.join("corrected.rs"), modules)
}

/// One way to follow the advice of a case.
struct Correction<'a> {
    /// Line of `advice.txt` on which the correction begins.
    line: usize,
    edits: Vec<&'a str>,
}

/// Returns the corrections of each case. The head of `advice.txt` describes the format.
fn parse(advice: &str) -> BTreeMap<&str, Vec<Correction<'_>>> {
    let mut all = BTreeMap::<_, Vec<Correction>>::new();
    let mut cases = "";
    for (line, text) in (1..).zip(advice.lines().map(str::trim)) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let (continues, edit) = match text.split_once(' ') {
            Some(("and", edit)) => (true, edit),
            Some(("or", edit)) => (false, edit),
            _ => {
                let (names, edit) = text.split_once(": ").unwrap_or((text, ""));
                cases = names;
                (false, edit)
            }
        };
        for case in cases.split(' ') {
            let corrections = all.entry(case).or_default();
            match corrections.last_mut() {
                Some(last) if continues => last.edits.push(edit),
                _ => corrections.push(Correction {
                    line,
                    edits: vec![edit],
                }),
            }
        }
    }
    all
}

/// Returns the programs in `fail/` by name, without indentation.
fn cases() -> io::Result<BTreeMap<String, String>> {
    let mut cases = BTreeMap::new();
    for file in fs::read_dir("fail")? {
        let file = file?;
        if let Some(case) = file.file_name().to_string_lossy().strip_suffix(".rs") {
            let source = fs::read_to_string(file.path())?;
            let lines: Vec<_> = source.lines().map(str::trim).collect();
            cases.insert(case.to_owned(), lines.join("\n"));
        }
    }
    Ok(cases)
}

/// Applies `OLD => NEW` or `add ITEM` to a program.
fn apply(mut program: String, edit: &str) -> Result<String, String> {
    if let Some(item) = edit.strip_prefix("add ") {
        return Ok(format!("{program}\n{item}"));
    }
    let (old, new) = edit.split_once(" =>").ok_or("expected `OLD => NEW`")?;
    let one_line = program.replace('\n', " ");
    if !one_line.contains(old) {
        return Err(format!("the program does not contain `{old}`"));
    }
    // Replacing from the end keeps the remaining offsets valid.
    for (start, _) in one_line.rmatch_indices(old) {
        program.replace_range(start..start + old.len(), new.trim());
    }
    Ok(program)
}
