//! [`SchemaCache`]: the current schema of a server that may be restarted and upgraded.

use std::{sync::Arc, time::Duration};

use blixard_rpc::{Channel, Code, Status};
use prost_reflect::DescriptorPool;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout},
};

use super::{catalog::Schema, files::SchemaArgs};
use crate::error::{Error, Result};

#[derive(Clone, Debug)]
pub(crate) enum SchemaCache {
    Files(DescriptorPool),
    /// Callers wait for the lock while one of them asks the server.
    Reflection(Channel, Arc<Mutex<Option<Cached>>>),
}

type Cached = (Instant, Result<DescriptorPool, Status>);

impl SchemaCache {
    pub(crate) fn new(args: &SchemaArgs, channel: Channel) -> Result<Self> {
        Ok(if args.has_files() {
            Self::Files(Schema::of_files(args)?.pool)
        } else {
            Self::Reflection(channel, Arc::default())
        })
    }

    pub(crate) async fn get(self) -> Result<DescriptorPool, Status> {
        let (channel, cached) = match self {
            Self::Files(pool) => return Ok(pool),
            Self::Reflection(channel, cached) => (channel, cached),
        };
        let mut cached = cached.lock_owned().await;
        if let Some((until, pool)) = &*cached
            && Instant::now() < *until
        {
            return pool.clone();
        }
        // A task, so that the result is kept even if each caller has a shorter deadline.
        let refresh = tokio::spawn(async move {
            let pool = timeout(TIMEOUT, read(channel)).await;
            let pool = pool.unwrap_or_else(|_| {
                Err(Status::unavailable(
                    "the target has not sent its schema in time",
                ))
            });
            let age = if pool.is_ok() { MAX_AGE } else { MAX_ERROR_AGE };
            cached.insert((Instant::now() + age, pool)).1.clone()
        });
        refresh
            .await
            .map_err(|error| Status::internal(error.to_string()))?
    }
}

async fn read(channel: Channel) -> Result<DescriptorPool, Status> {
    let status = |error: Error| {
        Status::new(
            error.code.unwrap_or(Code::Internal),
            format!("blixard proxy: {}", error.message),
        )
    };
    let mut schema = Schema::of_server(channel).await.map_err(status)?;
    schema.services().await.map_err(status)?;
    Ok(schema.pool)
}

const MAX_AGE: Duration = Duration::from_secs(10);
const MAX_ERROR_AGE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(30);
