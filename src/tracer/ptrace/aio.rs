//! Simulates Linux AIO on the run's private files.
//!
//! The kernel would complete some requests in real time, and knows nothing about disk faults. The tracer therefore
//! carries out each request itself, during `io_submit`. In its place, the kernel gets a request to poll the file, which
//! completes at once. The tracer then writes the real result into that event, in the ring that the program shares with
//! the kernel. A sync takes effect when the program has taken its event from the ring.

use std::io;
use std::os::unix::fs::FileExt as _;

use rustix::fs::OFlags;
use rustix::io::Errno;

use super::Tracer;
use super::aio_layout::{
    EVENT_BYTES, EVENT_REQUEST, EVENT_RESULT, FDATASYNC, FSYNC, READ, READ_VECTOR, Request, Ring, Submission, WRITE,
    WRITE_VECTOR,
};
use super::disk::{AioContext, Demand, Sync};
use super::disk_writes::{WriteRequest, total_length, with_plain_access};
use super::disks::OpenFile;
use super::file_calls::DiskWork;
use super::process::{Decision, OnTimeout, Parked, Thread, ThreadId, ThreadState, Waiting};
use super::registers::Call;
use crate::kernel::polling::FREE_POLLS;
use crate::kernel::unsynced::size;

/// Returns whether the kernel would accept a read, a write or a sync of a file.
fn is_valid(request: &Request, open: &OpenFile) -> bool {
    let is_readable = open.flags & OFlags::ACCMODE != OFlags::WRONLY;
    match request.operation() {
        READ | READ_VECTOR => open.status.is_file() && is_readable && request.offset().cast_signed() >= 0,
        WRITE | WRITE_VECTOR => open.is_writable() && request.offset().cast_signed() >= 0,
        FSYNC | FDATASYNC => request.is_plain_sync(),
        _ => false,
    }
}

impl Tracer {
    /// Handles `io_submit`.
    pub(super) fn submit_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [context, count, list, ..] = call.arguments;
        // The slots of the events that were taken are about to be used again.
        self.finish_reaped_syncs(node);
        let memory = &self.processes[process].memory;
        let Some(ring) = Ring::read(memory, context) else { return Ok(Decision::Pass) };
        let mut requests = Vec::new();
        for index in 0..count.cast_signed().clamp(0, ring.slots.into()).cast_unsigned() {
            // The kernel also stops at the first request that it cannot read.
            let Ok(address) = memory.read_u64(list.wrapping_add(8 * index)) else { break };
            let Ok(request) = memory.read(address).map(Request) else { break };
            let open = self.open_file(thread, request.fd())?;
            let is_simulated = open.is_some_and(|open| open.private.is_some() && is_valid(&request, &open));
            requests.push((address, is_simulated.then_some(request)));
        }
        for (address, request) in &requests {
            request.map_or(Ok(()), |request| memory.write(*address, &request.without_effect().0))?;
        }
        Ok(self.follow_up(thread, self.disk_follow_up(node, false, DiskWork::Submit(Submission { ring, requests }))))
    }

    /// Carries out the first `accepted` requests of a submission. Returns whether one of them writes to the node's
    /// folder or syncs it.
    pub(super) fn finish_submission(
        &mut self,
        thread: ThreadId,
        Submission { ring, requests }: &Submission,
        accepted: u64,
    ) -> io::Result<bool> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, context) = (&self.processes[process].memory, (process, ring.address));
        for (address, request) in requests {
            request.map_or(Ok(()), |request| memory.write(*address, &request.0))?;
        }
        let slots = Ring::read(memory, ring.address).into_iter().flat_map(|now| now.slots_from(ring.tail));
        let events: Vec<_> = slots.map(|slot| (slot, memory.read_u64(ring.event(slot) + EVENT_REQUEST).ok())).collect();
        let (mut events, mut changes_disk) = (events.into_iter(), false);
        for (address, request) in requests.iter().take(size(accepted)) {
            let Some(request) = request else {
                self.nodes[node].disk.aio.real.insert(context);
                continue;
            };
            let (Some((slot, _)), Some(open)) =
                (events.find(|(_, of)| *of == Some(*address)), self.open_file(thread, request.fd())?)
            else {
                let name = &self.names[node];
                return Err(io::Error::other(format!(
                    "{name}: this kernel does not support the simulation of Linux AIO (io_submit); run the program \
                     without --virtual-time"
                )));
            };
            changes_disk |= open.name.is_some() && !matches!(request.operation(), READ | READ_VECTOR);
            let (result, sync) = match self.carry_out(thread, request, &open) {
                Ok((count, sync)) => (count.cast_signed(), sync),
                Err(error) => (-i64::from(error.raw_os_error()), None),
            };
            self.nodes[node].disk.aio.syncs.extend(sync.map(|sync| (context, slot, sync)));
            self.processes[process].memory.write(ring.event(slot) + EVENT_RESULT, &result.to_ne_bytes())?;
        }
        Ok(changes_disk)
    }

    /// Carries out a request. Returns the number of bytes transferred, and the sync that the request has begun.
    fn carry_out(
        &mut self,
        thread: ThreadId,
        request: &Request,
        open: &OpenFile,
    ) -> Result<(u64, Option<Sync>), Errno> {
        let Thread { process, node, .. } = self.threads[thread];
        let (memory, disk) = (&self.processes[process].memory, &mut self.nodes[node].disk);
        let buffers = request.buffers(memory).ok_or(Errno::FAULT)?;
        let (offset, count) = (request.offset(), total_length(&buffers));
        match request.operation() {
            FSYNC | FDATASYNC if open.name.is_some() => Ok((0, Some(disk.try_sync(open.scope())?))),
            FSYNC | FDATASYNC => Ok((0, Some(disk.begin_sync(open.scope())))),
            WRITE | WRITE_VECTOR => {
                let write = WriteRequest { offset: Some(offset), count, options: request.options() };
                let write = self.admit_write(node, open, write)?;
                self.write_for(thread, &open.file, &buffers, &write.range)?;
                let count = write.count();
                Ok((count, self.finish_write(node, write, count)))
            }
            _ => {
                open.name.as_ref().map_or(Ok(()), |_| disk.admit(Demand::default()))?;
                let mut bytes = vec![0; size(count.min(open.status.len().saturating_sub(offset)))];
                with_plain_access(&open.file, || open.file.read_exact_at(&mut bytes, offset)).map_err(|_| Errno::IO)?;
                let mut rest = &bytes[..];
                for (address, length) in buffers {
                    let part;
                    (part, rest) = rest.split_at(rest.len().min(size(length)));
                    memory.write(address, part).map_err(|_| Errno::FAULT)?;
                }
                Ok((bytes.len() as u64, None))
            }
        }
    }

    /// Finishes the syncs whose events a node's programs have taken from the ring without the tracer's help.
    pub(super) fn finish_reaped_syncs(&mut self, node: usize) {
        let (processes, disk) = (&self.processes, &mut self.nodes[node].disk);
        let is_reaped = |(process, address): AioContext, slot| {
            Ring::read(&processes[process].memory, address).is_none_or(|ring| ring.waiting().all(|other| other != slot))
        };
        for sync in disk.aio.take_syncs_if(is_reaped) {
            disk.finish_sync(&sync);
        }
    }

    /// Returns the ring of a thread's context, unless events may arrive there in real time.
    fn simulated_ring(&self, thread: ThreadId, context: u64) -> Option<Ring> {
        let Thread { process, node, .. } = self.threads[thread];
        let is_real = self.nodes[node].disk.aio.real.contains(&(process, context));
        Ring::read(&self.processes[process].memory, context).filter(|_| !is_real)
    }

    /// Handles `io_getevents` and `io_pgetevents`.
    pub(super) fn events_call(&mut self, thread: ThreadId, call: &Call) -> io::Result<Decision> {
        let Thread { process, node, .. } = self.threads[thread];
        let [context, min, max, buffer, timeout, mask] = call.arguments;
        let ring = self.simulated_ring(thread, context).filter(|_| min <= max && max.cast_signed() >= 0);
        let (Some(ring), Ok(due)) = (ring, self.read_relative_time(thread, timeout)) else { return Ok(Decision::Pass) };
        let memory = &self.processes[process].memory;
        // A call that times out returns the events that it has, so it does not have to wait for more than one.
        let needed = size(if due.is_some() { min.min(1) } else { min });
        let slots: Vec<_> = ring.waiting().take(size(max)).collect();
        if slots.len() < needed && due.is_none_or(|due| due > self.node_time(node)) {
            let has_mask = call.number != libc::SYS_io_getevents && mask != 0;
            let mask = has_mask.then(|| memory.read_u64(memory.read_u64(mask).ok()?).ok()).flatten();
            self.nodes[node].signaled |= mask.is_some();
            self.reset_backoff(thread);
            return Ok(Decision::Park(Waiting::AioEvents(needed), due, OnTimeout::Return(0), mask));
        }
        let Some(last) = slots.last() else { return Ok(self.back_off(thread, FREE_POLLS, Decision::Return(0))) };
        let events = slots.iter().map(|slot| memory.read::<{ EVENT_BYTES as usize }>(ring.event(*slot)));
        if memory.write(buffer, events.collect::<io::Result<Vec<_>>>()?.as_flattened()).is_err() {
            return Ok(Decision::failure(Errno::FAULT));
        }
        memory.write(context + Ring::HEAD, &((last + 1) % ring.slots).to_ne_bytes())?;
        self.reset_backoff(thread);
        let syncs =
            self.nodes[node].disk.aio.take_syncs_if(|of, slot| of == (process, context) && slots.contains(&slot));
        if !syncs.is_empty() {
            self.sample_sync_delay(thread);
            self.follow_up(thread, self.disk_follow_up(node, true, DiskWork::Sync(syncs)));
        }
        Ok(Decision::Return(slots.len().cast_signed() as i64))
    }

    /// Continues the `io_getevents` in which a thread is parked, if its events have arrived. Returns whether they have.
    pub(super) fn continue_events_call(&mut self, thread: ThreadId) -> io::Result<bool> {
        let ThreadState::Parked(Parked { call, waiting: Waiting::AioEvents(needed), .. }) = &self.threads[thread].state
        else {
            return Ok(false);
        };
        let is_ready =
            self.simulated_ring(thread, call.arguments[0]).is_none_or(|ring| ring.waiting().count() >= *needed);
        if is_ready {
            self.run_again(thread)?;
        }
        Ok(is_ready)
    }
}
