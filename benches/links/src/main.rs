//! Compares congestion controllers with TCP on a grid of links.
//!
//! `links CONTROLLER [TEXT]` runs the cases whose name contains the text, and ends with the worst case of
//! each rule. `links tcp` prints the content of `tcp.txt`.

// The controller is private to blixard-rpc. Without that crate, this program builds within a minute.
#[path = "../../../rpc/src/transport/iroh/congestion/bbr.rs"]
mod bbr;
#[path = "../../../rpc/src/transport/iroh/congestion/ceiling.rs"]
mod ceiling;
mod grid;
mod link;
mod platform {
    pub(crate) use std::time::Instant as QuicInstant;
}
mod quic;
#[cfg(target_os = "linux")]
mod tcp;

use std::{env, error::Error, sync::Arc};

use noq_proto::{
    TransportConfig,
    congestion::{Bbr3Config, NewRenoConfig},
};

use crate::{
    grid::{Case, Figures, Rule},
    quic::Uploads,
};

fn main() -> Result<(), Box<dyn Error>> {
    let [name, text] = [1, 2].map(|at| env::args().nth(at).unwrap_or_default());
    let mut cases = Case::all();
    cases.retain(|it| it.to_string().contains(&text));
    match name.as_str() {
        _ if cases.is_empty() => {
            return Err(format!("the name of no case contains {text:?}").into());
        }
        "bbr" | "bbr3" | "cubic" | "reno" => compare(&name, cases),
        #[cfg(target_os = "linux")]
        "tcp" => {
            // TCP does not ask for marks by default.
            cases.retain(|it| it.link.flaw != link::Flaw::Marks);
            tcp::record(&cases)?;
        }
        _ => return Err("usage: links bbr|bbr3|cubic|reno|tcp [TEXT]".into()),
    }
    Ok(())
}

fn compare(name: &str, cases: Vec<Case>) {
    let mut results = Vec::new();
    for case in cases {
        let own = measure(name, &case);
        let tcp = Figures::of_tcp(&case).map_or_else(String::new, |it| format!("; TCP: {it}"));
        let line = format!("{case}: {own}{tcp}");
        match broken(&case, own).as_slice() {
            [] => println!("{line}"),
            rules => println!("{line}; breaks {rules:?}"),
        }
        results.push((case, own, line));
    }
    for rule in Rule::ALL {
        let margins: Vec<_> = results
            .iter()
            .filter_map(|(case, own, line)| Some((rule.margin(case, *own)?, line)))
            .collect();
        let count = margins.iter().filter(|it| it.0 < 0.0).count();
        if let Some((_, line)) = margins.iter().min_by(|a, b| a.0.total_cmp(&b.0)) {
            println!(
                "{rule:?}: broken in {count} of {} cases; worst: {line}",
                margins.len()
            );
        }
    }
}

fn broken(case: &Case, own: Figures) -> Vec<Rule> {
    Rule::ALL
        .into_iter()
        .filter(|rule| rule.margin(case, own).is_some_and(|it| it < 0.0))
        .collect()
}

fn measure(name: &str, case: &Case) -> Figures {
    let mut uploads = Uploads::new(
        case.link,
        case.senders(name, "rival").into_iter().map(settings),
    );
    let measured = case.measured();
    uploads.run(measured.start);
    Figures::new(case, &uploads.run(measured.end - measured.start))
}

/// Returns the settings of a far connection with this controller.
fn settings(name: &str) -> TransportConfig {
    let mut config = TransportConfig::default();
    config
        .stream_receive_window((4_u32 << 20).into())
        .max_idle_timeout(None);
    if name != "rival" {
        config
            .packet_threshold(bbr::LOSS_THRESHOLDS.0)
            .time_threshold(bbr::LOSS_THRESHOLDS.1);
    }
    match name {
        "bbr" => config.congestion_controller_factory(Arc::new(bbr::BbrFactory)),
        "bbr3" => config.congestion_controller_factory(Arc::new(Bbr3Config::default())),
        "reno" => config.congestion_controller_factory(Arc::new(NewRenoConfig::default())),
        _ => &mut config,
    };
    config
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::link::{Flaw, Link};

    #[test]
    fn the_default_treats_slow_links_as_tcp_does() {
        for case in Case::all()
            .iter()
            .filter(|it| it.link.kbit == 500 && it.link.round_trip_ms == 40)
        {
            let own = measure("bbr", case);
            assert_eq!(broken(case, own), [], "{case}: {own}");
        }
    }

    #[test]
    fn a_link_that_slows_down_gets_no_long_queue() {
        let mut uploads = Uploads::new(
            Link {
                kbit: 4000,
                round_trip_ms: 40,
                flaw: Flaw::Queue(2000),
            },
            [settings("bbr")],
        );
        uploads.run(Duration::from_secs(9));
        uploads.wire.link.kbit = 400;
        assert_eq!(uploads.run(Duration::from_secs(30))[0].dropped, 0);
    }

    #[test]
    fn a_busy_sender_finds_a_higher_rate() {
        let mut uploads = Uploads::new(
            Link {
                kbit: 400,
                round_trip_ms: 40,
                flaw: Flaw::Queue(200),
            },
            [settings("bbr")],
        );
        uploads.lateness = Duration::from_millis(6);
        uploads.run(Duration::from_secs(9));
        uploads.wire.link.kbit = 4000;
        let kbit = uploads.run(Duration::from_secs(15))[0].received / 125 / 15;
        assert!(kbit > 2800, "{kbit}");
    }

    #[test]
    fn the_rate_follows_changes_of_the_link() {
        let link = |(kbit, round_trip_ms, flaw)| Link {
            kbit,
            round_trip_ms,
            flaw,
        };
        let links = [
            (2000, 40, Flaw::Loss(1)),
            (200, 40, Flaw::Policer(8)),
            (2000, 200, Flaw::Loss(1)),
            (300, 20, Flaw::Marks),
            (2000, 20, Flaw::Queue(50)),
            (500, 150, Flaw::Loss(5)),
        ]
        .map(link);
        let mut uploads = Uploads::new(links[0], [settings("bbr")]);
        for link in links {
            uploads.wire.link = link;
            uploads.run(Duration::from_secs(20));
            let counts = uploads.run(Duration::from_secs(8))[0];
            let percent = counts.received / 10 / link.kbit;
            assert!(
                (75..150).contains(&percent) && counts.dropped * 5 < counts.sent,
                "{link}: {counts:?}"
            );
        }
    }
}
