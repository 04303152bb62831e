//! Starts the processes, and prints the results.

use std::{
    env, fs,
    io::{BufRead as _, BufReader, Lines, Write as _},
    process::{Child, ChildStdout, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use blixard_bench::{Options, median, spread};
use blixard_rpc::transport::iroh::IrohPeer;
use rustix::process::{Resource, getrlimit, setrlimit};

use crate::Outcome;

pub(crate) fn run(args: &[String]) -> Outcome<()> {
    let options = Options::parse(
        args,
        &[
            "reverse",
            "inspect",
            "group",
            "hedging",
            "agents-raw",
            "agents-ours",
        ],
        &["--agents N"],
    )?;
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

    // Each agent has its own sockets.

    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    for count in options
        .value("--agents")?
        .map_or_else(|| vec![1000, 10_000], |it| vec![it])
    {
        for stack in ["raw", "ours"] {
            if options.wants(&format!("agents-{stack}")) {
                agents(stack, count)?;
            }
        }
    }
    Ok(())
}

fn reverse() -> Outcome<()> {
    let (mut hub, ticket) = Role::start("hub ours 1 127.0.0.1:0")?;
    let (mut agent, _) = Role::start(&format!("agent {ticket}"))?;
    let (mut rates, mut ratios) = (Vec::new(), Vec::new());
    for _ in 0..21 {
        let (forward, reverse) = (agent.ask("once 250")?, hub.ask("once 250")?);
        if forward[1] + reverse[1] > 0.0 {
            return Err("calls have failed".into());
        }
        rates.push(forward[0] * 4.0);
        ratios.push(reverse[0] / forward[0]);
    }
    let (spread, ratio, rate) = (spread(&ratios) * 100.0, median(ratios), median(rates));
    println!("reverse calls: {ratio:.2} ±{spread:.0} % of {rate:.0} forward calls/s");
    Ok(())
}

fn inspect() -> Outcome<()> {
    let start = |stack| -> Outcome<_> {
        let (hub, ticket) = Role::start(&format!("hub {stack} 1 127.0.0.1:0"))?;
        Ok((Role::start(&format!("client {ticket}"))?.0, hub))
    };
    let (mut plain, mut inspected, mut ratios) = (start("ours")?, start("inspected")?, Vec::new());
    for _ in 0..41 {
        ratios.push(inspected.0.ask("once 250")?[0] / plain.0.ask("once 250")?[0]);
    }
    println!(
        "calls with inspection: {1:.2} ±{0:.0} % of those without",
        spread(&ratios) * 100.0,
        median(ratios)
    );
    Ok(())
}

fn group() -> Outcome<()> {
    for (end, method) in [("stop", "once"), ("kill", "repeatable"), ("kill", "once")] {
        let members = (1..=3).map(|key| Role::start(&format!("hub ours {key} 127.0.0.1:0")));
        let (mut members, tickets): (Vec<_>, Vec<_>) = members.collect::<Outcome<_>>()?;
        let (mut client, _) = Role::start(&format!("client {}", tickets.join(",")))?;
        client.tell(&format!("{method} 8000"))?;
        sleep(Duration::from_secs(1));
        members[0].end(end)?;
        let [answered, failed, slowest] = client.numbers()?[..] else {
            return Err("the client has sent no result".into());
        };
        println!(
            "{end} one of three, method `{method}`: {answered} answered, {failed} failed, slowest {slowest:.2} s"
        );
    }
    Ok(())
}

/// One of three members pauses for 200 ms in 5 % of its calls.
fn hedging() -> Outcome<()> {
    let members = (1..=3).map(|key| Role::start(&format!("hub ours {key} 127.0.0.1:0")));
    let (mut members, tickets): (Vec<_>, Vec<_>) = members.collect::<Outcome<_>>()?;
    let (mut client, _) = Role::start(&format!("hedger {}", tickets.join(",")))?;
    members[0].ask("slow")?;
    let mut handled = || {
        members
            .iter_mut()
            .map(|it| Ok(it.ask("count")?[0]))
            .sum::<Outcome<f64>>()
    };
    for kind in ["plain", "hedged"].repeat(3) {
        // Counting is a call too.
        let before = handled()? + 3.0;
        let p99 = client.ask(&format!("{kind} 1500"))?[0] * 1e3;
        println!(
            "{kind}: p99 {p99:.1} ms; {} handlers ran for 1500 calls",
            handled()? - before
        );
    }
    Ok(())
}

fn agents(stack: &str, count: u32) -> Outcome<()> {
    let (mut hub, ticket) = Role::start(&format!("hub {stack} 1 127.0.0.1:0"))?;
    let peer: IrohPeer = ticket.parse()?;
    let address = peer
        .address()
        .ip_addrs()
        .next()
        .ok_or("the hub has no address")?;
    // Several processes stay below the usual limit on open files.
    let parts = (0..count)
        .step_by(2500)
        .map(|first| (count - first).min(2500));
    let parts = parts.map(|count| Role::start(&format!("agents {stack} {ticket} {count}")));
    let mut agents = parts.collect::<Outcome<Vec<_>>>()?;
    sleep(Duration::from_secs(3));
    let (empty, each) = (hub.resident_kib()?, |total: f64| total / f64::from(count));
    let witness = (stack == "ours")
        .then(|| Role::start(&format!("witness {ticket}")))
        .transpose()?;
    let before = hub.cpu_seconds()?;
    agents.iter_mut().try_for_each(|it| it.0.tell("dial"))?;
    let report = |what: &str, value: f64| println!("{stack}, {count} agents: {what}: {value:.2}");
    let all = format!("await {count}");
    report(
        "all connected, s",
        hub.time(&format!("await {}", count + u32::from(witness.is_some())))?,
    );
    report(
        "CPU of the hub per agent until then, ms",
        each(hub.cpu_seconds()? - before) * 1e3,
    );
    if let Some((mut witness, _)) = witness {
        let times = witness.ask("end")?;
        report("median call of a connected agent meanwhile, s", times[0]);
        report("slowest call, s", times[1]);
    }
    sleep(Duration::from_secs(5));
    let before = hub.cpu_seconds()?;
    sleep(Duration::from_secs(10));
    report("idle, cores", (hub.cpu_seconds()? - before) / 10.0);
    report("KiB per agent", each(hub.resident_kib()? - empty));
    report("first call to all, s", hub.time(&format!("all {count}"))?);
    report("second call to all, s", hub.time(&format!("all {count}"))?);
    report(
        "KiB per agent that was called",
        each(hub.resident_kib()? - empty),
    );
    // Raw agents notice a killed hub only at their idle timeout.
    for end in ["stop", "kill"]
        .into_iter()
        .take(if stack == "raw" { 1 } else { 2 })
    {
        hub.end(end)?;
        (hub, _) = Role::start(&format!("hub {stack} 1 {address}"))?;
        report(&format!("all back after a {end}, s"), hub.time(&all)?);
        sleep(Duration::from_secs(12));
    }
    Ok(())
}

/// A process, which is killed when it is dropped.
struct Role(Child, Lines<BufReader<ChildStdout>>);

impl Role {
    /// Returns the process with its first line.
    fn start(args: &str) -> Outcome<(Self, String)> {
        let mut command = Command::new(env::current_exe()?);
        command.arg("fleet-role").args(args.split(' '));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        let mut role = Self(child, lines);
        let first = role.line()?;
        Ok((role, first))
    }

    fn line(&mut self) -> Outcome<String> {
        Ok(self.1.next().ok_or("a process has ended")??)
    }

    fn numbers(&mut self) -> Outcome<Vec<f64>> {
        self.line()?
            .split_whitespace()
            .map(|it| Ok(it.parse()?))
            .collect()
    }

    fn tell(&mut self, command: &str) -> Outcome<()> {
        Ok(writeln!(
            self.0.stdin.as_mut().ok_or("no input")?,
            "{command}"
        )?)
    }

    fn ask(&mut self, command: &str) -> Outcome<Vec<f64>> {
        self.tell(command)?;
        self.numbers()
    }

    fn time(&mut self, command: &str) -> Outcome<f64> {
        let began = Instant::now();
        self.ask(command)?;
        Ok(began.elapsed().as_secs_f64())
    }

    fn end(&mut self, how: &str) -> Outcome<()> {
        match how {
            "kill" => self.0.kill()?,
            _ => self.tell(how)?,
        }
        Ok(self.0.wait().map(drop)?)
    }

    fn resident_kib(&self) -> Outcome<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let mut words = status.split_whitespace().skip_while(|it| *it != "RssAnon:");
        Ok(words.nth(1).ok_or("no size of the process")?.parse()?)
    }

    /// Returns the time in the program and in the kernel, which Linux counts in hundredths.
    fn cpu_seconds(&self) -> Outcome<f64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.0.id()))?;
        stat.split(' ')
            .skip(13)
            .take(2)
            .map(|it| Ok(it.parse::<f64>()? / 100.0))
            .sum()
    }
}

impl Drop for Role {
    fn drop(&mut self) {
        let _ = self.end("kill");
    }
}
