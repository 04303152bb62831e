#!/usr/bin/env python3
"""Compares the compile times of user crates with those of the code that tonic and prost generate: `python3 benches/compile.py [CASE..]`.

Each case is a library that declares messages and services, implements the services, and calls each method. The table shows the processor time
and the peak memory of `cargo check` and `cargo build` for that library alone, without incremental compilation. tonic's code is generated
beforehand, so that step does not count. ROUNDS sets the number of rounds (default: 3); both sides take turns, and the best round counts.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FOLDER = ROOT / "target" / "compile"

# Messages, fields of each message, services, and methods of each service. Pairs of cases show the growth.
CASES = {
    "messages_40": (40, 10, 0, 0),
    "services_10": (40, 10, 10, 10),
    "fields_200": (1, 200, 1, 1),
    "fields_400": (1, 400, 1, 1),
    "methods_250": (2, 10, 1, 250),
    "methods_500": (2, 10, 1, 500),
    "methods_1000": (2, 10, 1, 1000),
}
TYPES = [("String", "string"), ("u64", "uint64"), ("bool", "bool"), ("Vec<String>", "repeated string"), ("Option<u32>", "optional uint32")]

MANIFEST = f"""
[workspace]
[package]
name = "compile"
edition = "2024"
[dependencies]
blixard-rpc = {{ path = '{ROOT / "rpc"}', default-features = false }}
prost = "0.14"
tonic = "0.14"
tonic-prost = "0.14"
[build-dependencies]
protox = "0.10"
tonic-prost-build = "0.14"
"""
BUILD = """fn main() {
    println!("cargo::rerun-if-changed=proto");
    let files = std::fs::read_dir("proto").unwrap().map(|file| file.unwrap().path());
    tonic_prost_build::compile_fds(protox::compile(files, ["proto"]).unwrap()).unwrap();
}"""


def sources(case):
    """Returns the lines of our library, of tonic's library, and of its schema."""
    messages, fields, services, methods = CASES[case]
    ours, tonic, proto = ["use blixard_rpc::*;"], [f'use tonic::*; include_proto!("{case}");'], [f'syntax = "proto3"; package {case};']
    types = [(number, *TYPES[number % len(TYPES)]) for number in range(1, fields + 1)]
    for m in range(messages):
        # prost implements the same traits.
        ours += ["#[message]", "#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]", f"pub struct M{m} {{"]
        ours += [*(f"pub field{n}: {rust}," for n, rust, _ in types), "}"]
        proto += [f"message M{m} {{", *(f"{kind} field{n} = {n};" for n, _, kind in types), "}"]
    for s in range(services):
        calls = [(n, f"M{(s * methods + n) % messages}") for n in range(methods)]
        signatures = [f"async fn call{n}(&self, request: {m}) -> Result<{m}>" for n, m in calls]
        ours += [f'#[iroh_service(package = "{case}")] pub trait S{s} {{', *(f"{it};" for it in signatures), "}"]
        ours += [f"impl S{s} for () {{", *(f"{it} {{ Ok(request) }}" for it in signatures), "}"]
        ours += [f"pub fn serve{s}(router: Router) -> Router {{ router.add(S{s}Server::new(())) }}"]
        proto += [f"service S{s} {{", *(f"rpc Call{n}({m}) returns ({m});" for n, m in calls), "}"]
        tonic += [f"#[async_trait] impl s{s}_server::S{s} for () {{"]
        tonic += [f"async fn call{n}(&self, it: Request<{m}>) -> Result<Response<{m}>> {{ Ok(Response::new(it.into_inner())) }}" for n, m in calls]
        tonic += [f"}} pub fn serve{s}(it: service::Routes) -> service::Routes {{ it.add_service(s{s}_server::S{s}Server::new(())) }}"]
        for lines, client in (ours, f"client: S{s}Client"), (tonic, f"mut client: s{s}_client::S{s}Client<transport::Channel>"):
            for n, m in calls:
                lines += [f"pub fn call{s}_{n}({client}, it: {m}) -> Box<dyn Future<Output = bool> + Send> {{"]
                lines += [f"Box::new(async move {{ client.call{n}(it).await.is_ok() }}) }}"]
    return ours, tonic, proto


def write(name, text):
    path = FOLDER / name
    path.parent.mkdir(parents=True, exist_ok=True)
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def generate():
    manifest = MANIFEST
    for case in CASES:
        for name, lines in zip([f"examples/ours_{case}.rs", f"examples/tonic_{case}.rs", f"proto/{case}.proto"], sources(case)):
            write(name, "\n".join(lines))
        manifest += "".join(f'[[example]]\nname = "{side}_{case}"\ncrate-type = ["lib"]\n' for side in ("ours", "tonic"))
    for name, text in ("Cargo.toml", manifest), ("build.rs", BUILD), ("src/lib.rs", ""):
        write(name, text)
    shutil.copy(ROOT / "Cargo.lock", FOLDER)


def cargo(*arguments):
    """Returns the seconds of processor time and the peak memory in MiB."""
    process = subprocess.Popen(["cargo", "--quiet", *arguments], cwd=FOLDER, env={**os.environ, "CARGO_INCREMENTAL": "0"})
    _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        sys.exit(f"cargo {' '.join(arguments)} has failed")
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024


def measure(command, library):
    (FOLDER / "examples" / f"{library}.rs").touch()
    return cargo(command, "--example", library)


def main(cases):
    if not set(cases) <= set(CASES):
        sys.exit(f"{__doc__}\nCases: {', '.join(CASES)}")
    generate()
    print("| case | cargo | ours | tonic | time | memory |\n|---|---|--:|--:|--:|--:|")
    for command in "check", "build":
        cargo(command, "--lib")
        for case in cases:
            rounds = [[measure(command, f"{side}_{case}") for side in ("ours", "tonic")] for _ in range(int(os.environ.get("ROUNDS", 3)))]
            (ours, our_mib), (tonic, tonic_mib) = map(min, zip(*rounds))
            print(f"| {case} | {command} | {ours:.1f} s | {tonic:.1f} s | {ours / tonic:.2f}x | {our_mib / tonic_mib:.2f}x |", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:] or list(CASES))
