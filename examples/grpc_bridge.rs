//! gRPC compatibility: serves one handler over iroh and gRPC at the same time.
//!
//! The example calls the service with the generated client over both transports, and with a standard gRPC client. It
//! also prints the `.proto` file that follows from the trait. Run it with `cargo run --example grpc_bridge --features
//! grpc`.

use std::error::Error;

use blixard_rpc::{Context, Result, Streaming, iroh_service, message, serve};
use tonic::{codegen::http::uri::PathAndQuery, transport::Endpoint};
use tonic_prost::ProstCodec;

/// A weather report.
#[message]
#[derive(Clone, Debug)]
pub struct Report {
    /// Short description.
    pub text: String,
    /// Temperature in degrees Celsius.
    pub degrees: f64,
}

/// Reports the weather.
#[iroh_service(package = "bridge.v1")]
pub trait Weather {
    /// Returns the current weather at a place.
    async fn now(&self, cx: &Context, place: String) -> Result<Report>;
    /// Returns a report for each of the next days.
    async fn forecast(&self, place: String, days: u32) -> Result<Streaming<Report>>;
}

struct Station;

impl Weather for Station {
    async fn now(&self, cx: &Context, place: String) -> Result<Report> {
        // The peer is identified by its key over iroh, and by its certificate or address over gRPC.
        println!("  the handler is asked about {place} by {}", cx.peer());
        Ok(Report {
            text: format!("sunny in {place}"),
            degrees: 21.5,
        })
    }

    async fn forecast(&self, place: String, days: u32) -> Result<Streaming<Report>> {
        Ok(Streaming::from_iter((1..=days).map(move |day| Report {
            text: format!("day {day} in {place}: sunny"),
            degrees: 21.0 + f64::from(day),
        })))
    }
}

/// Messages of a standard gRPC client. Such code is normally generated from the `.proto` file.
mod generated {
    #[derive(Clone, PartialEq, prost::Message)]
    pub(crate) struct WeatherForecastRequest {
        #[prost(string, tag = "1")]
        pub(crate) place: String,
        #[prost(uint32, tag = "2")]
        pub(crate) days: u32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(crate) struct Report {
        #[prost(string, tag = "1")]
        pub(crate) text: String,
        #[prost(double, tag = "2")]
        pub(crate) degrees: f64,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    println!("{}", WeatherService::descriptor().proto()?);

    // One handler, served over both transports. `bind` asks for iroh beside gRPC.
    let server = serve(WeatherServer::new(Station)).bind("127.0.0.1:0");
    let server = server.grpc("127.0.0.1:0").spawn().await?;
    let url = server.grpc_url().ok_or("the server has no URL")?;

    // The generated client works the same way over both transports.
    for (name, target) in [("iroh", &server.ticket()), ("gRPC", &url)] {
        let client = WeatherClient::connect(target).await?;
        let now = client.now(&Context::background(), "Berlin".into()).await?;
        let days = client.forecast("Berlin".into(), 3).await?.collect().await?;
        println!("over {name}: {}, {} days to come", now.text, days.len());
    }

    // A standard gRPC client: tonic's own channel and codec.
    let channel = Endpoint::from_shared(url)?.connect().await?;
    let mut stock = tonic::client::Grpc::new(channel);
    stock.ready().await?;
    let request = tonic::Request::new(generated::WeatherForecastRequest {
        place: "Berlin".into(),
        days: 2,
    });
    let path = PathAndQuery::from_static("/bridge.v1.Weather/Forecast");
    let codec = ProstCodec::<_, generated::Report>::default();
    let mut reports = stock
        .server_streaming(request, path, codec)
        .await?
        .into_inner();
    while let Some(report) = reports.message().await? {
        println!("stock gRPC: {}, {} °C", report.text, report.degrees);
    }
    Ok(())
}
