//! What a node and the process of a service send each other: descriptors first, then a line of JSON for each message.
//!
//! Both run the same executable, so the format needs no versions.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use base::config::Properties;
use net::key_stores::{Published, Stores};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use security::Settings;
use serde::{Deserialize, Serialize};

use super::users::{Answer, Request, UserSource};
use crate::services::Context;

/// Bounds what a child can make its parent buffer.
pub const REPORT_MAX: usize = 1 << 20;
const DESCRIPTORS_MAX: usize = 128;

/// The first message. The descriptors before it are standard input, the socket for thread events, the directory lock if
/// any, and the listeners.
#[derive(Serialize, Deserialize)]
pub struct Launch {
    pub context: Context,
    pub properties: Properties,
    pub users: UserSource,
    /// The state of the listeners, from `Access::hand_over`.
    pub listeners: serde_json::Value,
    pub has_lock: bool,
    pub logs: bool,
    /// The suspended work, each with the reason.
    pub suspended: BTreeMap<String, String>,
    pub current: Current,
}

/// The settings that change while a service runs.
#[derive(Serialize, Deserialize)]
pub struct Current {
    pub memory_limit: u64,
    pub log_filter: Option<String>,
    /// The node's key stores and trust stores, if they have changed.
    pub stores: Option<Vec<ListenerStores>>,
}

/// A [`Published`] listener: the settings with which it started, its current ones, and their files.
#[derive(Serialize, Deserialize)]
pub struct ListenerStores(Properties, Properties, BTreeMap<String, Vec<u8>>);

impl From<&Published> for ListenerStores {
    fn from((configured, stores): &Published) -> Self {
        Self(configured.properties().clone(), stores.settings.properties().clone(), stores.files.clone())
    }
}

impl From<ListenerStores> for Published {
    fn from(ListenerStores(configured, settings, files): ListenerStores) -> Self {
        (Settings::new(configured), Stores::new(settings, files))
    }
}

/// A message from the parent.
#[derive(Serialize, Deserialize)]
pub enum Order {
    Ping(Current),
    Users(Answer),
    Stop,
}

/// A message from the child.
#[derive(Serialize, Deserialize)]
pub enum Report {
    /// The service's runtime has run a task.
    Pong,
    Users(Request),
    /// The service's current findings, for the node's metrics.
    Findings(Vec<reports::findings::Finding>),
    /// The child is about to exit for this reason.
    Failed(String),
}

pub fn encode(message: &impl Serialize) -> Vec<u8> {
    let mut line = serde_json::to_vec(message).expect("all keys and paths are text");
    line.push(b'\n');
    line
}

pub fn send_descriptors(socket: &UnixStream, descriptors: &[BorrowedFd<'_>]) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if descriptors.len() > DESCRIPTORS_MAX || !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::Error::other("it has too many listeners"));
    }
    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Receives the descriptors of [`send_descriptors`]. Programs that this process starts do not inherit them.
pub fn receive_descriptors(socket: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;

    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(received) = message {
            descriptors.extend(received);
        }
    }

    descriptors.iter().try_for_each(|descriptor| fcntl_setfd(descriptor, FdFlags::CLOEXEC))?;
    Ok(descriptors)
}
