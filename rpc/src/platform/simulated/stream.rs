//! [`Writer`] and [`Reader`]: the halves of a simulated stream.

use std::{
    future::poll_fn,
    mem,
    task::{Context, Poll},
};

use bytes::Bytes;

use super::wire::{Ended, Frame, Item, Pipe, Socket, State, TCP_STREAM, wait};

impl Socket {
    /// Opens a stream, as soon as the limit of the peer allows it. The peer can accept it when its first frame has arrived.
    pub(crate) async fn open(&self, is_bidirectional: bool) -> Result<(Writer, Reader), Ended> {
        let kind = usize::from(is_bidirectional);
        poll_fn(|cx| {
            let State { ends, pipes } = &mut *self.lock();
            ends[self.side].ended.clone().map_or(Ok(()), Err)?;
            let peer = &mut ends[1 - self.side];
            let (streams, max) = (&mut peer.streams[kind], peer.max_streams[kind]);
            if streams.len() >= max {
                streams.retain(|id| pipes.contains_key(id) || pipes.contains_key(&(id + 1)));
            }
            if streams.len() < max {
                return Poll::Ready(Ok(()));
            }
            ends[self.side].blocked.push(cx.waker().clone());
            Poll::Pending
        })
        .await?;
        let (id, mut state) = (2 * (self.process().world.next_id() + 1), self.lock());
        state
            .pipes
            .extend((id..=id + u64::from(is_bidirectional)).map(|id| (id, Pipe::default())));
        state.ends[1 - self.side].unaccepted[kind].push_back(id);
        state.ends[1 - self.side].streams[kind].push(id);
        Ok(self.halves(id))
    }

    /// Accepts a stream. As in QUIC, streams that have arrived remain after the end of the connection.
    pub(crate) async fn accept(&self, is_bidirectional: bool) -> Result<(Writer, Reader), Ended> {
        let kind = usize::from(is_bidirectional);
        let id = self.until(|end| match end.unaccepted[kind].front() {
            Some(id) if *id <= end.announced[kind] => end.unaccepted[kind].pop_front().map(Ok),
            _ => end.ended.clone().map(Err),
        });
        Ok(self.halves(id.await? + 1))
    }

    /// Returns the stream of a TCP connection.
    pub(crate) fn only_stream(&self) -> (Writer, Reader) {
        self.halves(TCP_STREAM + self.side as u64)
    }

    /// The ids of the two directions differ in their last bit. A half without a pipe has ended.
    fn halves(&self, written: u64) -> (Writer, Reader) {
        (
            Writer {
                socket: self.clone(),
                id: written,
                has_ended: false,
            },
            Reader {
                socket: self.clone(),
                id: written ^ 1,
            },
        )
    }
}

/// Sending half of a stream. Dropping it finishes the stream.
pub(crate) struct Writer {
    socket: Socket,
    id: u64,
    has_ended: bool,
}

impl Writer {
    /// Waits for room in the windows. `take` returns at most the given number of bytes to write.
    pub(crate) fn poll_send(
        &self,
        cx: &Context<'_>,
        take: impl FnOnce(usize) -> Bytes,
    ) -> Poll<Result<usize, Ended>> {
        let (side, mut state) = (self.socket.side, self.socket.lock());
        let State { ends, pipes } = &mut *state;
        ends[side].ended.clone().map_or(Ok(()), Err)?;
        let pipe = pipes
            .get_mut(&self.id)
            .filter(|_| !self.has_ended)
            .ok_or(Ended::Reset)?;
        pipe.stopped.map(Ended::Stream).map_or(Ok(()), Err)?;
        let shared = ends[1 - side]
            .window_bytes
            .unwrap_or(usize::MAX)
            .saturating_sub(ends[side].unread_bytes);
        if shared == 0 {
            ends[side].blocked.push(cx.waker().clone());
        }
        let room @ 1.. = shared.min(WINDOW_BYTES - pipe.unread_bytes) else {
            return wait(&mut pipe.writer, cx);
        };
        let data = take(room);
        let bytes = data.len();
        pipe.unread_bytes += bytes;
        ends[side].unread_bytes += bytes;
        if bytes > 0 {
            self.socket.queue(&mut state, self.id, Item::Data(data));
        }
        Poll::Ready(Ok(bytes))
    }

    pub(crate) fn prioritize(&self, priority: i32) {
        if let Some(pipe) = self.socket.lock().pipes.get_mut(&self.id) {
            pipe.priority = priority;
        }
    }

    pub(crate) fn end(&mut self) {
        if !mem::replace(&mut self.has_ended, true) {
            self.socket
                .queue(&mut self.socket.lock(), self.id, Item::Finish);
        }
    }

    /// Resets the stream, and discards its unsent data.
    pub(crate) fn abort(&mut self, code: u64) {
        self.has_ended = true;
        let mut state = self.socket.lock();
        if let Some(pipe) = state.pipes.get_mut(&self.id).filter(|it| !it.is_settled) {
            pipe.unsent.clear();
            state.credit(self.socket.side, self.id, usize::MAX);
            self.socket.queue(&mut state, self.id, Item::Reset(code));
        }
    }

    /// Resolves when the peer has acknowledged or stopped the stream, or the connection has ended.
    pub(crate) fn settled(&self) -> impl Future<Output = ()> + use<> {
        let (socket, id) = (self.socket.clone(), self.id);
        poll_fn(move |cx| {
            let is_open = socket.ended().is_none();
            match socket.lock().pipes.get_mut(&id) {
                Some(pipe) if is_open && !pipe.is_settled => wait(&mut pipe.on_settled, cx),
                _ => Poll::Ready(()),
            }
        })
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.end();
        release(&self.socket, self.socket.side, self.id);
    }
}

/// Receiving half of a stream. Dropping it stops the stream.
pub(crate) struct Reader {
    socket: Socket,
    id: u64,
}

impl Reader {
    /// Returns the next bytes, or `None` at the end of the stream.
    pub(crate) fn poll_receive(
        &self,
        cx: &Context<'_>,
        max_bytes: usize,
    ) -> Poll<Result<Option<Bytes>, Ended>> {
        let State { ends, pipes } = &mut *self.socket.lock();
        let Some(pipe) = pipes.get_mut(&self.id).filter(|it| !it.is_discarded) else {
            return Poll::Ready(Ok(None));
        };
        Poll::Ready(
            match (pipe.arrived.front_mut(), &ends[self.socket.side].ended) {
                (Some(Item::Data(data)), ended) => {
                    let read = data.split_to(max_bytes.min(data.len()));
                    if data.is_empty() {
                        pipe.arrived.pop_front();
                    }
                    if ended.is_none() {
                        self.socket.send(Frame::Credit(self.id, read.len()));
                    }
                    Ok(Some(read))
                }
                (Some(Item::Finish), _) => Ok(None),
                (Some(Item::Reset(code)), _) => Err(Ended::Stream(*code)),
                (None, Some(why)) => Err(why.clone()),
                (None, None) => return wait(&mut pipe.reader, cx),
            },
        )
    }

    /// Discards further data, and asks the peer to stop.
    pub(crate) fn discard(&self, code: u64) {
        let is_open = self.socket.ended().is_none();
        if let Some(pipe) = self.socket.lock().pipes.get_mut(&self.id)
            && !mem::replace(&mut pipe.is_discarded, true)
            && matches!(
                mem::take(&mut pipe.arrived).back(),
                None | Some(Item::Data(_))
            )
            && is_open
        {
            self.socket.send(Frame::Settle(self.id, Some(code)));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.discard(0);
        release(&self.socket, 1 - self.socket.side, self.id);
    }
}

fn release(socket: &Socket, writer: usize, id: u64) {
    let mut state = socket.lock();
    if let Some(pipe) = state.pipes.get_mut(&id) {
        pipe.dropped_halves += 1;
    }
    state.forget(writer, id);
}

/// Window of a stream, as on a near connection of iroh.
const WINDOW_BYTES: usize = 512 * 1024;
