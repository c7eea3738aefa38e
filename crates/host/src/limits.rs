//! All limits of this crate and of its runtimes, each with the reason for its number.

use std::time::Duration;

/// Arrivals that wait in the inbox, other than datagrams: two for every possible connection.
pub const INBOX: usize = 1104;

/// Arrivals of clients that wait behind all others: three for each connection that the agent keeps.
pub(crate) const POSTPONED: usize = 16 << 10;

/// Datagrams that wait in the inbox: work for some milliseconds.
pub const INBOX_DATAGRAMS: usize = 768;

/// Questions for names that wait among the datagrams. Resolvers ask again, and gossip must always find room.
pub const INBOX_QUESTIONS: usize = 256;

/// Total size of the datagrams that wait in the inbox, in bytes: enough for [`INBOX_DATAGRAMS`] of the usual size, and
/// a limit on the memory for the largest ones.
pub const INBOX_DATAGRAM_BYTES: usize = 4 << 20;

/// Buffers kept for reuse.
pub const POOL: usize = 256;

/// Largest buffer that is kept for reuse, in bytes. A flood of large packets must not stay in memory.
pub const POOL_BUFFER: usize = 16 << 10;

/// Size of the largest datagram, in bytes.
pub const DATAGRAM: usize = 65_536;

/// Datagrams that one system call reads. More would save little, and each has a page of memory.
pub(crate) const DATAGRAM_BATCH: usize = 16;

/// Largest number of bytes that one read of a connection takes.
pub const READ: usize = 16 << 10;

/// Arrivals handled in one turn, before other tasks of the runtime run.
pub const ARRIVALS_PER_TURN: usize = 64;

/// Gossip connections that were accepted and still exist, including closed ones that still deliver bytes. The agent
/// keeps 127 open and closes one for each further one. The rest is room for connections that the agent has not heard of
/// yet, and for closed ones.
pub const GOSSIP_CONNECTIONS: usize = 160;

/// RPC connections, counted in the same way; the agent keeps 256 open.
pub const RPC_CONNECTIONS: usize = 288;

/// Connections of resolvers, counted in the same way; the agent keeps 32 open.
pub const DNS_CONNECTIONS: usize = 40;

/// Connections of HTTP clients, counted in the same way; the agent keeps 1,024 open.
pub const HTTP_CONNECTIONS: usize = 1088;

/// Connections to the Consul API, counted in the same way; the agent keeps 4,096 open.
pub(crate) const CONSUL_CONNECTIONS: usize = 4160;

/// Unfinished TLS handshakes of one listener. They do not count as its connections.
pub(crate) const TLS_HANDSHAKES: usize = 512;

/// Total time for which a handshake waits for its client.
pub(crate) const TLS_HANDSHAKE_TIME: Duration = Duration::from_secs(10);

/// The same while another client needs its place. It allows two round trips of 400 ms, and clears a full backlog in 2 s.
pub(crate) const TLS_HANDSHAKE_STALLED: Duration = Duration::from_secs(1);

/// Pause between two reports of clients that one listener has refused.
pub(crate) const TLS_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Shortest time between two reads of the certificate authorities. A read parses more than a hundred certificates.
#[cfg(feature = "tls")]
pub(crate) const AUTHORITIES_REREAD: Duration = Duration::from_secs(30);

/// Bytes that a client may send in a handshake. A chain of four large RSA certificates has a quarter of that.
#[cfg(feature = "tls")]
pub(crate) const TLS_HANDSHAKE_BYTES: usize = 32 << 10;

/// Plain bytes that a connection encrypts at a time: four full records, which take some tens of microseconds.
#[cfg(feature = "tls")]
pub(crate) const TLS_BATCH: usize = 64 << 10;

/// Reads that yield no plain bytes, after which other tasks run. The largest record takes five.
#[cfg(feature = "tls")]
pub(crate) const TLS_READS_IN_A_ROW: usize = 8;

/// Size of a file with certificates or a key. A bundle of all public authorities has a quarter of that.
#[cfg(feature = "tls")]
pub(crate) const PEM_FILE: usize = 1 << 20;

/// Dialled connections that are closed and still deliver bytes, beside the 32 that the agent has open.
pub const DIALED_LINGERING: usize = 32;

/// Open files that the process asks for: 552 connections, two pipes for each child, and the rest. It asks for no more
/// than it needs, because children inherit the limit, and some of them close every number up to it.
pub const OPEN_FILES: u64 = 2048;

/// Time without data after which a client is probed (TCP keepalive), the pause between two probes, and their number. So
/// a client that has vanished keeps its place for two minutes.
pub const KEEPALIVE: (Duration, Duration, u32) = (Duration::from_mins(1), Duration::from_secs(15), 4);

/// Bytes that wait to be written to one connection. More means that the peer does not read what the agent sends, and
/// the connection fails. The limit is above the size of the largest push/pull state (gossip.md 5.7), and of a full store as JSON.
pub const WRITE_BUFFER: usize = 112 << 20;

/// Unwritten bytes of all closed client connections of one protocol. The largest response still fits.
pub(crate) const LINGERING_BYTES: usize = WRITE_BUFFER;

/// Time that a closed connection has to deliver its last bytes.
pub const CLOSE_LINGER: Duration = Duration::from_secs(10);

/// Bytes that the peer of a closed connection may still send. They are read and thrown away, because a connection
/// dropped with unread bytes is reset, and then the peer loses the last bytes written to it.
pub const CLOSE_DISCARD: usize = 1 << 20;

/// Time that an ending process waits for its last bytes to be delivered.
pub const EXIT_LINGER: Duration = Duration::from_secs(1);

/// Time that an ending process waits for the disk: enough for a slow disk, and too short to hinder a restart.
pub const EXIT_STORE: Duration = Duration::from_secs(10);

/// Shortest pause of a listener that cannot take a connection yet.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(5);

/// Children that run, or whose output a descendant still holds open. The agent starts one per handler.
pub const CHILDREN: usize = 256;

/// Bytes that a child can print while no agent reads its output, and bytes of input that it has in full even if the agent
/// ends: as much as Linux allows every user. Memory is used only for what is in the pipe.
pub const CHILD_PIPE: usize = 1 << 20;

/// Time after the start of a child during which its output is not read. Most children have ended by then.
pub const CHILD_SOON: Duration = Duration::from_millis(5);

/// Time that the agent waits, after a child has exited, for a descendant that holds the child's output open.
pub const CHILD_GRACE: Duration = Duration::from_secs(1);

/// Pause between two checks whether a process group that was told to end still has members: short enough for a caller
/// that waits for the end of a script, and little work for the few seconds that this may take.
pub const GROUP_POLL: Duration = Duration::from_millis(50);

/// Threads that resolve names. A name server that does not answer holds up a thread for some seconds, and no join asks
/// for more than half as many names at once.
pub const RESOLVERS: usize = 32;

/// Names that wait to be resolved, in the order in which they came. The agent asks for a few at once for each of its
/// joins, so this is more than all joins together need.
pub const RESOLUTIONS: usize = 1024;

/// Clients whose users wait to be looked up: as many as may be connected. More are only waiting because a database of
/// users does not answer, and count as strangers.
pub const LOOK_UPS: usize = RPC_CONNECTIONS;

/// Name servers that are asked for a service: as many as the system's resolver uses.
pub const NAME_SERVERS: usize = 3;

/// Search domains for the relative name of a service: as many as other resolvers allow.
pub const SEARCH_DOMAINS: usize = 32;

/// Requests to each name server for one service. There is more than one because datagrams get lost.
pub const SERVICE_TRIES: usize = 2;

/// Time that a name server has for its answer.
pub const SERVICE_PATIENCE: Duration = Duration::from_secs(2);

/// Time that all name servers together have for a service, and again for the lookup of its hosts. The system's resolver
/// takes as long for a name without an answer.
pub const SERVICE_LOOKUP: Duration = Duration::from_secs(10);

/// Time that an agent waits at its start for a network, if it would otherwise listen on loopback. A service may be
/// started before the host has its address.
pub const NETWORK_PATIENCE: Duration = Duration::from_secs(10);

/// Time for which an agent that starts waits while the system checks a new IPv6 address. That takes two seconds.
pub const ADDRESS_CHECK: Duration = Duration::from_secs(5);

/// Time for which an agent that chooses its address waits for the names of its seeds.
pub const SEED_LOOKUP: Duration = Duration::from_secs(2);

/// Pause between two attempts to listen on a port that is taken.
pub const PORT_RETRY: Duration = Duration::from_secs(1);

/// Attempts to listen on a port that systemd is about to close, and the pause after each. It takes milliseconds.
pub(crate) const STORE_RELEASE: (u32, Duration) = (100, Duration::from_millis(10));

/// Largest TCP segment between agents. With its headers it fits into the 1,280 bytes that every path of IPv6 carries, so
/// long events arrive also where larger packets vanish without a word.
pub const SEGMENT: u32 = 1220;

/// Pause between two checks whether the network is there.
pub const NETWORK_POLL: Duration = Duration::from_millis(200);

/// Bytes of output that wait while no program reads standard output: several times the lines that an agent prints when
/// it joins a cluster of ten thousand members.
pub const CONSOLE_BACKLOG: usize = 4 << 20;

/// Size from which on a write to standard output takes no more waiting pieces, in bytes: the capacity of an ordinary
/// pipe.
pub const CONSOLE_BYTES: usize = 64 << 10;

/// Pause between two writes to standard output, so that a burst of lines is written together.
pub const CONSOLE_PAUSE: Duration = Duration::from_millis(5);

/// Pause before the next attempt when a non-blocking standard output is full.
pub const CONSOLE_RETRY: Duration = Duration::from_millis(20);

/// Size of a configuration, tags or keyring file, in bytes. People write these files; the largest key ring takes a few
/// KiB.
pub const FILE: usize = 4 << 20;

/// Size of a file that follows the cluster. A hosts file may block a million names of advertisers.
pub const SHARED_FILE: usize = 64 << 20;

/// Size of an extended attribute, and of the list of their names: the limit of Linux.
pub const FILE_ATTRIBUTE: usize = 64 << 10;

/// Total size of all configuration files, in bytes. They are in memory at the same time.
pub const CONFIG_BYTES: usize = 16 << 20;

/// Configuration files in one directory. A directory with more is not a configuration directory.
pub const CONFIG_FILES: usize = 1000;

/// Symbolic links that are followed one after the other to reach a file: as many as Linux follows.
pub const LINKS: usize = 40;

/// Files that wait to be saved or read: one for each group of files that is being written. The agent saves its own one at a
/// time; the rest is room for operators who reload the configuration again and again.
pub const FILE_JOBS: usize = villein_agent::limits::FILE_ROUNDS + 64;

/// Size of a snapshot file, in bytes: four times the size that the file of a hundred thousand members reaches before it
/// is compacted. A larger file is not a snapshot.
pub const SNAPSHOT: usize = 100 << 20;

/// Size of an events file, in bytes: more than an agent writes before it replaces the file.
pub const EVENTS: usize = 200 << 20;

/// Time that a script waits at its start for the events file. A disk that takes longer must not stop handlers.
pub const EVENTS_PATIENCE: Duration = Duration::from_secs(10);

/// Time that an ending process waits for scripts that end soon, such as those for its own leave. What ends later is not
/// seen by any agent.
pub const EXIT_SCRIPTS: Duration = Duration::from_millis(200);

/// Pause between two checks whether the scripts have ended.
pub const EXIT_POLL: Duration = Duration::from_millis(1);

/// Time for which a start waits for the lock of a file: the child of a killed agent may still have it for a moment.
pub const LOCK_PATIENCE: Duration = Duration::from_millis(500);

/// Pause between two attempts to lock it.
pub const LOCK_POLL: Duration = Duration::from_millis(5);

/// Attempts to open a snapshot file while another agent replaces it. The replacement takes a moment; if it takes
/// longer, it never ends.
pub const SNAPSHOT_ATTEMPTS: usize = 10;

/// Pieces that wait to be written to the snapshot file while the disk is busy. Each event makes a few of them, so a
/// working disk never has this many waiting.
pub const STORE_JOBS: usize = 1024;

/// Bytes of a recording that wait to be written, beside one input: some seconds of a busy network.
pub const RECORDING_BACKLOG: usize = 16 << 20;

/// Time for which a recording gathers data before it is written: long enough to cost nothing, and short enough to lose
/// little when the process is killed.
pub const RECORDING_PAUSE: Duration = Duration::from_millis(50);

/// Bytes that wait for a sink: metrics of some minutes, or the lines of a busy log while the syslog daemon restarts.
/// Any more are thrown away.
pub const SINK_BYTES: usize = 4 << 20;

/// Time that a sink has to accept a connection, or a piece of data.
pub const SINK_PATIENCE: Duration = Duration::from_secs(5);

/// Characters of the message about a failed start that a service manager is given: systemd ignores messages above 4096
/// bytes.
pub const STATUS_CHARS: usize = 1_000;

/// Pause after a failure of a sink, before the next attempt.
pub const SINK_REST: Duration = Duration::from_secs(1);

/// Addresses of a sink's name that are remembered as refusing: more than a name has.
pub const REFUSALS: usize = 16;

/// Pause between two reports of dropped datagrams to the agent.
pub const OVERFLOW_INTERVAL: Duration = Duration::from_secs(1);

/// Size of the receive buffer that the gossip socket asks for, in bytes (gossip.md 5.7). The system may grant less.
pub const UDP_RECEIVE_BUFFER: usize = 2 << 20;

/// Bytes of a notification about a link, an address or a route. A longer one counts as a change.
pub const ADDRESS_NEWS: usize = 4096;

/// Bytes of the kernel's table of sockets that are read for one client, where the kernel cannot be asked for one socket.
/// That is some thousand connections, and takes milliseconds; the user of a client further down stays unknown.
pub const SOCKET_TABLE: u64 = 1 << 20;

/// Time without further news after which changed addresses are read. A DHCP client removes the old address right before
/// it adds the new one.
pub const ADDRESS_SETTLED: Duration = Duration::from_millis(500);

/// Longest wait for such a quiet period. On a busy container host it may never come.
pub(crate) const ADDRESS_SETTLED_MAX: Duration = Duration::from_secs(2);

/// Members of the snapshot whose routes are looked up. A few show the cluster's network.
pub(crate) const ROUTED_MEMBERS: usize = 16;

/// Pause between two reports that the address is still gone.
pub const ADDRESS_REMINDER: Duration = Duration::from_mins(1);

/// Bytes of a datagram from rtnetlink. A dump fills 32 KiB, and a link with many alternative names can exceed that.
pub(crate) const NETLINK_DATAGRAM: usize = 96 * 1024;

/// Attempts at a dump that concurrent changes interrupt.
pub(crate) const NETLINK_DUMP_ATTEMPTS: u32 = 16;

/// Notifications that are read at a time: more than a socket's default buffer holds.
pub(crate) const NETLINK_BATCH: usize = 1024;

/// Bytes of an ARP packet or neighbour advertisement that are read. The usual ones have 28 and 32.
pub(crate) const NEIGHBOUR_PACKET: usize = 256;

/// Such packets that are read at a time, so that a flood cannot delay a renewal.
pub(crate) const NEIGHBOUR_BATCH: usize = 64;

/// Addresses that a socket filter compares. Older kernels allow a socket 20 KiB for its filters.
pub(crate) const FILTERED_ADDRESSES: usize = 256;

/// Longest wait for a new IPv6 address. Some kernels mark it as tentative until a worker has run, even with `nodad`.
pub(crate) const TENTATIVE_WAIT: Duration = Duration::from_millis(50);

/// Attempts to find a port that is free for TCP and for UDP.
pub const PORT_ATTEMPTS: usize = 16;

/// Threads that stay for the next probes. Each holds some pages of stack, and few hosts run more checks at the same moment.
pub(crate) const IDLE_THREADS: usize = 16;

/// Stack size of a thread that only waits and copies.
pub const THREAD_STACK: usize = 128 << 10;

/// Stack size of a thread that renders: that of a main thread, which deeply nested templates need.
pub(crate) const RENDER_STACK: usize = 8 << 20;

/// Renders at the same time. One slow template then delays no other file, and a large one takes hundreds of megabytes.
pub(crate) const RENDER_THREADS: usize = 2;

/// Change of the difference between two clocks that shows that the machine has slept. Less is a delay between their
/// readings.
pub const CLOCKS_APART: Duration = Duration::from_millis(2);

/// Attempts to read two clocks without such a delay.
pub const CLOCK_READINGS: u32 = 5;

/// Listening sockets on the ports of services that one query reports. A server that binds each address has a few hundred.
pub(crate) const LISTENERS: usize = 4096;

/// Bytes of one datagram of a netlink dump. The kernel makes none that is larger.
pub(crate) const SOCKET_DUMP: usize = 32 * 1024;

/// Time after which a turn takes no further arrival. One input can take longer, such as that for a large file; then the sockets
/// are read before the next one, so that pings are answered.
pub const TURN: Duration = Duration::from_millis(5);

/// Time for which busy tasks run before the event loop polls the other sockets and the timers.
pub(crate) const TIME_SLICE: Duration = Duration::from_millis(1);

/// Pause after a turn that took longer than [`TURN`]. Only while its tasks wait is an event loop sure to ask the kernel for news.
pub const TURN_PAUSE: Duration = Duration::from_micros(200);

/// Quiet time after large work until free memory goes back to the system.
pub const TRIM_AFTER: Duration = Duration::from_secs(3);

/// Number of connections that count as large work.
pub const TRIM_CONNECTIONS: usize = 100;

/// Time for which a probe waits whether a connection stays open. Docker's proxy closes it within milliseconds.
pub(crate) const PROBE_LINGER: Duration = Duration::from_millis(300);

/// Time for which a probe waits for a server's greeting. MySQL looks up the client's name first.
pub(crate) const PROBE_GREETING: Duration = Duration::from_secs(1);

/// Attempts to lock a store that is to be removed, and the pause between them. Its replica exits after at most one more sync.
pub(crate) const REPLICA_EXIT: (u32, Duration) = (400, Duration::from_millis(50));

/// Bytes that wait for the store's replica, beside those in its socket: all open requests of an agent, and one repetition.
pub(crate) const REPLICA_BACKLOG: usize = 128 << 20;

/// Silence after which that replica counts as hung. It reports every few seconds, also while its disk is slow.
pub(crate) const REPLICA_SILENCE: Duration = Duration::from_secs(20);

/// Processes and mount namespaces that one search for mounted files looks at.
pub(crate) const MOUNT_PROCESSES: usize = 32_768;
pub(crate) const MOUNT_NAMESPACES: usize = 1024;

/// Bytes of one namespace's mount table that it reads: about 5,000 mounts.
pub(crate) const MOUNT_TABLE: u64 = 1 << 20;

/// Time for which a write waits to learn whether its file is mounted. The search takes milliseconds.
pub(crate) const MOUNT_SEARCH: Duration = Duration::from_secs(3);

/// Time for which further writes use that result, so that many files cost one search. A container needs longer to start.
pub(crate) const MOUNT_SEARCH_REUSE: Duration = Duration::from_millis(100);

/// Bytes of a process's command line, status or the like that the observer of HAProxy and nginx reads.
pub(crate) const PROCESS_FILE: u64 = 256 << 10;

/// Longest time until the observer notices that an old process has become HAProxy or nginx, through exec.
pub(crate) const PROCESS_RECHECK: Duration = Duration::from_secs(30);

/// Age up to which an nginx without a title is starting. One with `master_process off` never gets a title.
pub(crate) const NGINX_START: Duration = Duration::from_secs(120);

/// Bytes of an nginx executable in which its built-in paths are sought, and executables whose paths are remembered.
pub(crate) const NGINX_EXECUTABLE: u64 = 32 << 20;
pub(crate) const NGINX_EXECUTABLES: usize = 64;

/// Paths and directory entries that one search through a program's configuration visits, and the bytes that it reads.
pub(crate) const READER_PATHS: usize = 100_000;
pub(crate) const READER_BYTES: u64 = 64 << 20;

/// A pause between two looks that separates reloads. During one, the agent asks every 20 ms.
pub(crate) const READER_PAUSE: Duration = Duration::from_secs(2);

/// Time after which the observer forgets files that the agent no longer asks about.
pub(crate) const READER_MEMORY: Duration = Duration::from_mins(10);

/// Descriptors of an HAProxy among which its listeners are sought. It opens them before any connection.
pub(crate) const LISTENER_DESCRIPTORS: usize = 256;

/// Bytes of one table of sockets that are read: about 150,000 sockets.
pub(crate) const LISTENER_TABLE: u64 = 16 << 20;

/// Age up to which an HAProxy without listeners is searched for them at each look, and the interval afterwards.
pub(crate) const LISTENER_START: Duration = Duration::from_secs(10);
pub(crate) const LISTENER_RECHECK: Duration = Duration::from_secs(1);
