//! Starts the processes, and prints the results.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use blixard_bench::Options;
use blixard_rpc::transport::iroh::IrohPeer;

use crate::{
    Outcome,
    driver::{Process, Sample, Schedule, Side, process, usage},
};

pub(crate) fn run(args: &[&str]) -> Outcome<()> {
    let parts = [
        "reverse",
        "inspect",
        "group",
        "hedging",
        "agents-raw",
        "agents-ours",
    ];
    let options = Options::parse(args, &parts, &["--agents N"])?;
    let counts = options.value("--agents")?;
    let counts = counts.map_or_else(|| vec![1000, 10_000], |count| vec![count]);
    if options.wants("reverse") {
        reverse()?;
    }
    if options.wants("inspect") {
        inspect()?;
    }
    if options.wants("group") {
        group()?;
    }
    if options.wants("hedging") {
        hedging()?;
    }
    for count in counts {
        for stack in ["raw", "ours"] {
            if options.wants(&format!("agents-{stack}")) {
                agents(stack, count)?;
            }
        }
    }
    Ok(())
}

fn reverse() -> Outcome<()> {
    let (mut hub, ticket) = start("hub ours 1 127.0.0.1:0")?;
    let (mut agent, _) = start(&format!("agent {ticket}"))?;
    let sides = vec![calls("forward", &mut agent), calls("reverse", &mut hub)];
    let series = Schedule::cold(21, TURN).run(sides)?;
    println!(
        "reverse calls: {} of {:.0} forward calls/s",
        series[1].ratio(&series[0], Sample::rate),
        series[0].estimate(Sample::rate).median
    );
    Ok(())
}

fn inspect() -> Outcome<()> {
    let (_plain_hub, ticket) = start("hub ours 1 127.0.0.1:0")?;
    let (mut plain, _) = start(&format!("client {ticket}"))?;
    let (_inspected_hub, ticket) = start("hub inspected 1 127.0.0.1:0")?;
    let (mut inspected, _) = start(&format!("client {ticket}"))?;
    let sides = vec![
        calls("inspected", &mut inspected),
        calls("plain", &mut plain),
    ];
    let series = Schedule::cold(41, TURN).run(sides)?;
    println!(
        "calls with inspection: {} of those without",
        series[0].ratio(&series[1], Sample::rate)
    );
    Ok(())
}

fn group() -> Outcome<()> {
    for (how, method) in [("stop", "once"), ("kill", "repeatable"), ("kill", "once")] {
        let (mut members, tickets) = start_group()?;
        let (mut client, _) = start(&format!("client {tickets}"))?;
        client.tell(&format!("{method} 8000"))?;
        sleep(Duration::from_secs(1));
        end(&mut members[0], how)?;
        let [answered, failed, slowest] = numbers(&client.line()?)?;
        println!(
            "{how} one of three, method `{method}`: {answered} answered, {failed} failed, slowest {slowest:.2} s"
        );
    }
    Ok(())
}

/// One of three members pauses for 200 ms in 5 % of its calls.
fn hedging() -> Outcome<()> {
    let (mut members, tickets) = start_group()?;
    let (mut client, _) = start(&format!("hedger {tickets}"))?;
    members[0].ask("slow")?;
    let mut handled = || {
        members
            .iter_mut()
            .map(|member| Ok(member.ask("count")?.parse::<u32>()?))
            .sum::<Outcome<u32>>()
    };
    for kind in ["plain", "hedged"].repeat(3) {
        // Counting is a call too.
        let before = handled()? + 3;
        let [p99_s] = numbers(&client.ask(&format!("{kind} 1500"))?)?;
        println!(
            "{kind}: p99 {:.1} ms; {} handlers ran for 1500 calls",
            p99_s * 1e3,
            handled()? - before
        );
    }
    Ok(())
}

fn agents(stack: &str, count: u32) -> Outcome<()> {
    let report = |what: &str, value: f64| println!("{stack}, {count} agents: {what}: {value:.2}");
    let each = |total: f64| total / f64::from(count);
    let cpu_s = |hub: &Process| usage::process_time(hub.id()).map(|time| time.as_secs_f64());
    let kib = |hub: &Process| usage::memory_bytes(hub.id(), "RssAnon").map(|bytes| bytes / 1024.0);

    let (mut hub, ticket) = start(&format!("hub {stack} 1 127.0.0.1:0"))?;
    let peer: IrohPeer = ticket.parse()?;
    let address = peer
        .address()
        .ip_addrs()
        .next()
        .ok_or("the hub has no address")?;
    // Each agent has its own sockets. Several processes stay below the usual limit on open files.
    let parts = (0..count)
        .step_by(2500)
        .map(|first| (count - first).min(2500));
    let parts = parts.map(|count| start(&format!("agents {stack} {ticket} {count}")));
    let mut agents = parts.collect::<Outcome<Vec<_>>>()?;
    sleep(Duration::from_secs(3));
    let empty_kib = kib(&hub)?;
    let witness = (stack == "ours")
        .then(|| start(&format!("witness {ticket}")))
        .transpose()?;

    let before = cpu_s(&hub)?;
    for (process, _) in &mut agents {
        process.tell("dial")?;
    }
    let await_all = format!("await {}", count + u32::from(witness.is_some()));
    report("all connected, s", seconds(&mut hub, &await_all)?);
    report(
        "CPU of the hub per agent until then, ms",
        each(cpu_s(&hub)? - before) * 1e3,
    );
    if let Some((mut witness, _)) = witness {
        let [median, slowest] = numbers(&witness.ask("end")?)?;
        report("median call of a connected agent meanwhile, s", median);
        report("slowest call, s", slowest);
    }

    sleep(Duration::from_secs(5));
    let before = cpu_s(&hub)?;
    sleep(Duration::from_secs(10));
    report("idle, cores", (cpu_s(&hub)? - before) / 10.0);
    report("KiB per agent", each(kib(&hub)? - empty_kib));
    let call_all = format!("all {count}");
    report("first call to all, s", seconds(&mut hub, &call_all)?);
    report("second call to all, s", seconds(&mut hub, &call_all)?);
    report(
        "KiB per agent that was called",
        each(kib(&hub)? - empty_kib),
    );

    // Raw agents notice a killed hub only at their idle timeout.
    let ends: &[&str] = if stack == "raw" {
        &["stop"]
    } else {
        &["stop", "kill"]
    };
    for how in ends {
        end(&mut hub, how)?;
        (hub, _) = start(&format!("hub {stack} 1 {address}"))?;
        let back_s = seconds(&mut hub, &format!("await {count}"))?;
        report(&format!("all back after a {how}, s"), back_s);
        sleep(Duration::from_secs(12));
    }
    Ok(())
}

/// Starts a role, and returns the process with its first line.
fn start(role: &str) -> Outcome<(Process, String)> {
    Process::start_server(process::this_program(&["role", "fleet"])?.args(role.split(' ')))
}

/// Starts three hubs, and returns them with the target of the group.
fn start_group() -> Outcome<(Vec<Process>, String)> {
    let members = (1..=3).map(|key| start(&format!("hub ours {key} 127.0.0.1:0")));
    let (members, tickets): (Vec<_>, Vec<_>) = members.collect::<Outcome<_>>()?;
    Ok((members, tickets.join(",")))
}

/// Returns a side in which a role keeps 64 calls in flight.
fn calls<'a>(label: &str, role: &'a mut Process) -> Side<'a> {
    Side::new(label, |time| {
        let [answered, failed, _] = numbers(&role.ask(&format!("once {}", time.as_millis()))?)?;
        if failed > 0.0 {
            return Err("calls have failed".into());
        }
        Ok(Sample::new(answered, time))
    })
}

/// Returns the time that a role needs for a command.
fn seconds(role: &mut Process, command: &str) -> Outcome<f64> {
    let began = Instant::now();
    role.ask(command)?;
    Ok(began.elapsed().as_secs_f64())
}

/// Ends a hub. `how` is `kill`, or `stop` for a graceful shutdown.
fn end(hub: &mut Process, how: &str) -> Outcome<()> {
    if how == "kill" {
        return hub.kill();
    }
    hub.tell(how)?;
    hub.wait()
}

/// Parses the answer of a role.
fn numbers<const N: usize>(line: &str) -> Outcome<[f64; N]> {
    let numbers = line.split_whitespace().map(str::parse);
    let numbers = numbers.collect::<Result<Vec<f64>, _>>()?.try_into();
    Ok(numbers.map_err(|_| format!("expected {N} numbers, but received `{line}`"))?)
}

const TURN: Duration = Duration::from_millis(250);
