//! The table of settings: one row for each key.
//!
//! A row has the key, its flag, its kind (type and merge rule), its default as text, whether a reload applies it, what it
//! [needs] to have an effect, the function that checks it, and its help. Decoding, merging,
//! recordings, warnings, the flags of `agent`, completions and the configuration page are all derived from the rows.
//! Each list of objects, such as `files`, has rows of its own.
//!
//! Invariant: each key and each flag has exactly one row.

use super::entry::handler::HandlerSpec;
use super::entry::{consul, docker};
use super::lint::needs;
use super::raw::{Record, Setting, Slot, field, record};
use super::values;
use std::path::PathBuf;
use villein_core::text::{Secret, Text};

record! {
    /// Settings of one source, a file or the command line.
    File:
    "Options": {
        /// Node name; must be unique in the cluster
        node_name: Text { flag: "-node=NAME", default: "host name" },
        /// Tag to set on this node; may be repeated
        tags: Tags { flag: "-tag=KEY=VALUE", reload: true } needs TAG_PROTOCOL,
        /// File that persists this node's tags; the agent loads it at startup and saves changes to it
        tags_file: Path { flag: "-tags-file=PATH" },
        /// Deprecated: sets the tag "role"
        role: Text { flag: "-role=ROLE", reload: true },
        /// Script to run for every event, or for those that match a filter; may be repeated
        event_handlers: Handlers { flag: "-event-handler=[FILTER=]SCRIPT", reload: true },
        /// File that persists the handler queue across restarts; /dev/null disables it
        events_file: Path { flag: "-events-file=PATH", default: "next to the snapshot" } needs HANDLERS,
        /// Event loop: smol (epoll), glommio (io_uring; falls back to smol if that is unavailable) or auto (selects smol)
        runtime: Text { flag: "-runtime=NAME", default: "auto" } checked by values::runtime,
        /// Gossip dialect: auto (Villein's faster, more compact protocol with peers that support it) or serf (Serf's protocol only)
        dialect: Text { flag: "-dialect=NAME", default: "auto" } checked by values::native,
    }
    "Addresses": {
        /// Address to listen on for gossip; "private" binds only to a private address of this host
        bind: Text { flag: "-bind=HOST[:PORT]", default: "0.0.0.0:7946" },
        /// Address to advertise to other nodes
        advertise: Text { flag: "-advertise=HOST[:PORT]", default: "derived from -bind" },
        /// Network interface to bind to
        interface: Text { flag: "-iface=NAME" },
        /// Address to listen on for RPC, HOST:PORT or unix:PATH
        rpc_addr: Text { flag: "-rpc-addr=ADDRESS", default: "127.0.0.1:7373" },
        /// Additional Unix socket for RPC, accessible to its owner and the villein group
        rpc_socket: Path { flag: "-rpc-socket=PATH" },
        /// Token that RPC and HTTP clients must present
        rpc_auth: Secret { reload: true },
        /// Who may make changes and read the log over RPC: group (root, the villein group and the exec user), or anybody, which is the default under the name serf. Key management and exec are always restricted
        rpc_changes: Text { default: "group", reload: true } checked by values::rpc_changes,
        /// Address to listen on for the HTTP API, web UI and metrics, HOST:PORT or unix:PATH; may be repeated
        http_addr: Texts { flag: "-http-addr=ADDRESS" },
        /// Token that grants read-only HTTP access
        http_read_token: Secret { reload: true } needs HTTP,
        /// Additional host names under which browsers may reach this agent
        http_hosts: Texts {} needs HTTP,
        /// Token that allows HTTP clients to register and deregister instances, and to read Consul's catalog API
        http_register_token: Secret { reload: true } needs HTTP,
        /// Address to listen on for Consul's catalog API, HOST:PORT or unix:PATH; may be repeated
        consul_addr: Texts { flag: "-consul-addr=ADDRESS" },
        /// Name of the datacenter in Consul's catalog API and DNS names
        consul_datacenter: Text { default: "dc1" } needs CONSUL_OR_DNS checked by consul::datacenter,
        /// Let HTTP clients on loopback do without a token what the register token allows, as Consul does by default
        http_register_loopback: Flag { default: "false", reload: true } needs HTTP_PORT,
        /// Unix socket on which anyone may read Consul's catalog API, for a proxy in a container; it needs a directory of its own
        catalog_socket: Path { flag: "-catalog-socket=PATH" } checked by consul::catalog_socket,
        /// Certificates for the HTTP and Consul API addresses that use TLS; adding or removing an address needs a restart
        tls: Tls { reload: true },
        /// Let clients of the Consul API on loopback add host checks and begin any maintenance without a token; they can end only their own
        consul_maintenance_loopback: Flag { default: "false", reload: true } needs CONSUL_PORT,
    }
    "Joining": {
        /// Node to join at startup, HOST or HOST:PORT (the port defaults to this agent's); startup fails if none can be joined; may be repeated
        start_join: Texts { flag: "-join=ADDRESS" },
        /// Replay user events that were sent before the join
        replay_on_join: Flag { flag: "-replay", default: "false" },
        /// Node to join in the background, retrying until it succeeds; may be repeated
        retry_join: Texts { flag: "-retry-join=ADDRESS" },
        /// Interval between -retry-join attempts, at least 1s
        retry_interval_ns: Duration { key: "retry_interval", flag: "-retry-interval=DURATION", default: "30s" },
        /// Maximum number of -retry-join retries before the agent exits; 0 means unlimited
        retry_max_attempts: Number { flag: "-retry-max=NUMBER", default: "0" } needs RETRY_JOIN,
        /// Discover and join the nodes of the named cluster through multicast DNS (mDNS)
        discover: Text { flag: "-discover=CLUSTER" },
        /// Network interface for -discover
        mdns_interface: Text { key: "mdns.interface", flag: "-mdns-iface=NAME", default: "same as -iface" } needs DISCOVERY_TO_START,
        /// Do not use IPv4 for -discover
        mdns_disable_ipv4: Flag { key: "mdns.disable_ipv4", flag: "-mdns-disable-ipv4", default: "false" } needs DISCOVERY,
        /// Do not use IPv6 for -discover
        mdns_disable_ipv6: Flag { key: "mdns.disable_ipv6", flag: "-mdns-disable-ipv6", default: "false" } needs DISCOVERY,
        /// File that stores the known members, so that the agent rejoins its cluster after a restart
        snapshot_path: Path { flag: "-snapshot=PATH" },
        /// Rejoin the cluster in the snapshot even after a graceful leave
        rejoin_after_leave: Flag { flag: "-rejoin", default: "false" } needs SNAPSHOT,
        /// File with a join token from 'villein token'; the agent takes the cluster's key, label and addresses from it. A stored keyring overrides its key
        join_token_file: Path { flag: "-join-token-file=PATH" },
    }
    "Encryption and isolation": {
        /// Gossip encryption key in base64; generate one with 'villein keygen'
        encrypt_key: Secret { flag: "-encrypt=KEY" } checked by values::own_keyring,
        /// File that persists the gossip encryption keys, including key changes. If it does not exist, it is created from the -encrypt key
        keyring_file: Path { flag: "-keyring-file=PATH" },
        /// Let hosts join this one without an encryption key, although it has "bind": "private" and has never had a peer
        allow_unencrypted_join: Flag { default: "false", reload: true } needs NO_KEY,
        /// Reject unencrypted gossip when a key is set
        gossip_verify_incoming: Switch { flag: "-gossip-verify-incoming=BOOL", default: "true" } needs ENCRYPTION,
        /// Encrypt all outgoing gossip when a key is set
        gossip_verify_outgoing: Switch { flag: "-gossip-verify-outgoing=BOOL", default: "true" } needs ENCRYPTION,
        /// Label that isolates clusters on a shared network; only nodes with the same label communicate
        label: Text { flag: "-label=NAME" } checked by values::label,
        /// Accept only unlabelled gossip, for use behind a proxy that checks and strips the label
        skip_inbound_label_check: Flag { flag: "-skip-inbound-label-check", default: "false" } needs LABEL,
    }
    "Gossip": {
        /// Timing profile: lan, wan or local
        profile: Text { flag: "-profile=NAME", default: "lan" } checked by values::profile,
        /// How long a member may be unreachable before it is marked as failed, at least 1s; shorter stalls are tolerated
        failure_after_ns: Duration { key: "failure_after", flag: "-failure-after=DURATION", default: "2.5s; wan 15s, local 2s" },
        /// How long this host may stay down after a shutdown or reboot before it is marked as failed; 0 treats a shutdown as a leave
        away_time_ns: Duration { key: "away_time", default: "10m", reload: true },
        /// Serf protocol version, 2 to 5
        protocol: Positive { flag: "-protocol=NUMBER", default: "5" } checked by values::protocol,
        /// How long to wait for a broadcast to reach the cluster, at least 1s
        broadcast_timeout_ns: Duration { key: "broadcast_timeout", flag: "-broadcast-timeout=DURATION", default: "5s" },
        /// Disable gossip compression
        enable_compression: Switch { flag: "-disable-compression", is_opposite: true, default: "true" },
        /// Disable network coordinates (round-trip time estimates)
        disable_coordinates: Flag { flag: "-disable-coordinates", default: "false" },
        /// Obsolete: a failed node's name can be reused from another address immediately
        reclaim_time_ns: Duration { key: "reclaim_time", flag: "-reclaim-time=DURATION", default: "0" },
        /// Interval between attempts to reconnect to failed members
        reconnect_interval_ns: Duration { key: "reconnect_interval", default: "30s" },
        /// How long failed members stay in the member list
        reconnect_timeout_ns: Duration { key: "reconnect_timeout", default: "24h" },
        /// How long members that left stay in the member list
        tombstone_timeout_ns: Duration { key: "tombstone_timeout", default: "24h" },
        /// Disable the vote that resolves node name conflicts
        disable_name_resolution: Flag { default: "false" },
        /// Accept only node names made of letters, digits, '-', '_' and '.'
        validate_node_names: Flag { default: "false" },
        /// Maximum size of a user event in bytes, up to 9216
        user_event_size_limit: Number { default: "512" } checked by values::event_limit,
        /// Maximum size of a user event in bytes when all members run Villein
        long_event_size_limit: Number { default: "65536" } needs NATIVE_DIALECT checked by values::long_event_limit,
        /// Maximum size of a query in bytes
        query_size_limit: Number { default: "1024" },
        /// Maximum size of a query response in bytes
        query_response_size_limit: Number { default: "1024" },
    }
    "Service discovery": {
        /// Files to generate from the member list and keep up to date
        files: Files { reload: true },
        /// Health checks for the whole host; while one fails, the host is removed from templates and DNS
        checks: Checks { reload: true },
        /// Services on this host, each with a port and a health check
        services: Services { reload: true },
        /// Address to listen on for DNS queries, HOST:PORT; separate several with commas, or write a list in a file
        dns_addr: Text { flag: "-dns-addr=HOST:PORT" },
        /// DNS domain for member and service names
        dns_domain: Text { default: "cluster.internal" } needs DNS checked by values::dns_domain,
        /// Announce labelled containers: true, the path of Docker's or Podman's socket, tcp://HOST:PORT, or a list of these
        docker: Text { default: "false", reload: true } checked by docker::sockets,
        /// Also count the labels and variables that a container inherits from its image
        docker_image_labels: Flag { default: "false", reload: true } needs DOCKER,
        /// Keep the instances of 'villein register' across a reboot, like those of the Consul API; they are out of service until their checks pass
        keep_registrations: Flag { default: "false", reload: true } needs STORED_REGISTRATIONS,
        /// Obsolete: registrations of the Consul API are always kept as they were sent
        exact_registrations: Flag { default: "true", reload: true },
    }
    "Failover": {
        /// Names of the 1, 3, 5 or 7 voters that form the quorum for duties and locks; must be the same on all hosts
        lease_voters: Texts {},
        /// Lease duration, which bounds the failover time after a host is lost; must be the same on all hosts
        lease_time_ns: Duration { key: "lease_time", default: "5s" },
        /// Duties this host can run; a duty is a singleton that fails over between hosts
        duties: Duties { reload: true } needs VOTERS,
        /// Scheduled jobs this host may run; each scheduled run happens on one of the hosts that have the job
        jobs: Jobs { reload: true },
        /// Directory for runtime state that lasts until reboot; it lets the agent restart without a failover
        run_dir: Path { default: "$RUNTIME_DIRECTORY, or /run/villein" },
        /// Allow this host to be chosen as a voter after 'villein init'; a voter also needs a snapshot
        voter: Switch { default: "true" } needs VOTER_STORAGE,
        /// Accept that no duty fails over when the only voter fails, and stop the warning about it. Set it on every host, because the vote can move
        accept_single_voter: Flag { default: "false", reload: true },
        /// Create the store without 'villein init', once so many members can vote, and the hosts at all join addresses have answered that they know none
        bootstrap_expect: Positive {} needs KEY_AND_SEEDS,
        /// ID of the cluster's store, from 'villein voters -format=json'; this host then creates no store, and accepts no other
        store_id: Text { reload: true } checked by values::store_id,
    }
    "Remote execution": {
        /// Allowlist of commands that 'villein exec' may run on this host, matched argument by argument; a final * matches any further arguments
        exec_allow: Texts { key: "exec.allow", reload: true },
        /// User to run remote commands as
        exec_user: Text { key: "exec.user", default: "the agent's user", reload: true },
        /// Also accept unencrypted exec requests
        exec_plain: Flag { key: "exec.plain", default: "false", reload: true } needs EXEC,
        /// Ed25519 public keys, each the line of a .pub file from ssh-keygen; if there are any, this host runs only requests signed with one of them
        exec_authorized_keys: Texts { key: "exec.authorized_keys", reload: true } needs EXEC,
        /// Whether requests must be signed while no key is listed: true admits nobody then, and false admits all members
        exec_require_signature: Switch { key: "exec.require_signature", default: "true once this host has had keys", reload: true } needs EXEC_IF_TRUE,
    }
    "Shutdown": {
        /// Leave the cluster on SIGTERM
        leave_on_terminate: Flag { default: "false", reload: true },
        /// Do not leave the cluster on SIGINT
        skip_leave_on_interrupt: Flag { default: "false", reload: true },
    }
    "Logging and metrics": {
        /// Log level: trace, debug, info, warn or err
        log_level: Text { flag: "-log-level=LEVEL", default: "info", reload: true } checked by values::log_level,
        /// Log format: text or json; with json, only log lines go to standard output and everything else goes to standard error
        log_format: Text { flag: "-log-format=FORMAT", default: "text" } checked by values::log_format,
        /// Also send the log to syslog
        enable_syslog: Flag { flag: "-syslog", default: "false" },
        /// Syslog facility
        syslog_facility: Text { default: "LOCAL0" } needs SYSLOG checked by values::facility,
        /// Address of a statsd server to send metrics to, HOST:PORT
        statsd_addr: Text {},
        /// Address of a statsite server to send metrics to, HOST:PORT
        statsite_addr: Text {},
        /// Warnings of 'villein status' that count only as information, each as CODE or CODE:SUBJECT, and findings of 'villein doctor -security', each as CODE; 'villein doctor' shows the codes
        accept_warnings: Texts { reload: true } checked by values::accepted_warnings,
        /// Requests that this host sends to a site as its clients do; a failure is reported, and changes nothing
        site_checks: SiteChecks { reload: true },
    }
    "Recording": {
        /// Record all of the agent's inputs to this file for 'villein replay'; it will contain keys, tokens and payloads. The previous run's recording is kept as PATH.1
        record: Path { flag: "-record=PATH" },
        /// Maximum size of the recording in MiB; at the limit, recording stops and the agent keeps running
        record_limit: Positive { flag: "-record-limit=NUMBER", default: "256" } needs RECORDING,
    }
    "Keys and sessions": {
        /// Tokens that allow clients to read or write the keys with a prefix
        kv_tokens: KvTokens { reload: true },
        /// Answer reads with "no such key" instead of refusing them, before 'villein init' and for keys that a client of Consul may not read
        kv_optional: Flag { default: "false", reload: true },
        /// Prefixes of the store whose values are encrypted; set them on every host
        encrypted_prefixes: EncryptedPrefixes { reload: true },
        /// Encryption keys for those prefixes; put them in a file with mode 600, only on the hosts that need the values
        kv_keys: KvKeys { reload: true },
    }
}

record! {
    /// Generated file, as it is written in the configuration.
    RawFile:
    "Files": {
        /// File to generate, or the directory for a prefix
        path: Path {},
        /// Built-in format: hosts, prometheus, ansible or json; omit it when using a template
        format: Text {},
        /// Path of a Jinja2 template to render
        template: Path {},
        /// Include only instances of this service, with the service's port and tags
        service: Text {} needs MEMBER_LIST,
        /// Include only members whose tags match these regular expressions
        tags: Tags {} needs MEMBER_LIST,
        /// Include only members whose whole name matches this regular expression
        name: Text {} needs MEMBER_LIST,
        /// Include only members whose status matches this regular expression; "any" includes all. If this is not set,
        /// the hosts format also keeps failed and rebooting members
        status: Text { default: "alive" } needs MEMBER_LIST,
        /// Port of the scrape targets, for the prometheus format
        port: Positive {} needs PROMETHEUS_FORMAT,
        /// Domain to append to names, for the hosts format
        domain: Text {} needs HOSTS_FORMAT,
        /// Permissions of a new file, and the most that an existing one keeps, in octal; 0600 by default if its template reads keys
        mode: Text { default: "0644" },
        /// Command that validates the new file before it is installed; {} is replaced by its path
        check: Text {},
        /// Command that reloads the service after the file has changed
        reload: Text {},
        /// Minimum number of members; with fewer, the file is left unchanged
        at_least: Number { default: "1" } needs MEMBER_LIST,
        /// How long to wait for further changes before writing
        settle_ns: Duration { key: "settle", default: "1s" },
        /// If all instances of a service are unhealthy, keep them in `services`, except drained ones
        keep_last: Flag { default: "false" } needs TEMPLATE,
        /// Key of the store whose value is the whole file; an alternative to format and template
        key: Text {},
        /// Prefix of the store whose keys become the files of the directory `path`; an alternative to key
        prefix: Text {},
        /// User who owns the file, by name or number
        owner: Text {},
        /// Group of the file, by name or number; it may read the file unless mode says otherwise
        group: Text {},
        /// Overwrite the file instead of replacing it, for a container that mounts only this file
        in_place: Flag { default: "false" },
        /// URL or command that answers with the `revision` that the program runs; a reload counts only when the new
        /// one comes
        loaded: Text {} needs TEMPLATE,
        /// Connect to the healthy backends that the file lists about once a minute, and warn if that fails
        probe_backends: Flag { default: "false" } needs TEMPLATE,
    }
}

record! {
    /// Health check of the whole host, as it is written in the configuration.
    RawCheck:
    "Checks": {
        /// Name of the check, shown in status output and logs
        name: Text {},
        /// Command that exits with status 0 while the host is healthy
        command: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "10s" } needs CHECK,
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "10s" } needs CHECK,
        /// Consecutive failures before the host is taken out of service
        failures: Positive { default: "3" } needs CHECK,
        /// Consecutive successes before the host returns to service
        successes: Positive { default: "1" } needs CHECK,
        /// Health check, in the same forms as for a service; it replaces command
        check: Text {},
    }
}

record! {
    /// Service that this host offers, as it is written in the configuration.
    RawService:
    "Services": {
        /// Service name: letters, digits, '-', '_' and '.'
        name: Text {},
        /// Port that clients connect to
        port: Positive {},
        /// Tags of the service; they override the host's tags
        tags: Tags {},
        /// Health check: a command, http://HOST:PORT/PATH, the same with https, grpc://HOST:PORT/SERVICE, the same with grpcs, tcp://HOST:PORT, tcp, or none; an empty HOST means this host. By default the service is healthy while something listens on its port
        check: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "10s" } needs CHECK,
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "10s" } needs CHECK,
        /// Consecutive failures before the instance is marked unhealthy
        failures: Positive { default: "3" } needs CHECK,
        /// Tells the instances of a host apart
        id: Text { default: "the name" },
        /// IP address of the instance, or the full name of an external host
        address: Text { default: "that of the host" },
        /// Consecutive successes before the instance is marked healthy again
        successes: Positive { default: "1" } needs CHECK,
        /// Request headers for an HTTP check, such as `Host`
        headers: Tags {} needs HTTP_CHECK_TO_START,
        /// Status codes that an HTTP check accepts, such as "200-399,401"
        statuses: Text { default: "200-299" } needs HTTP_CHECK_TO_START,
        /// Do not report a failing check as a problem, because it is expected on this host
        may_fail: Flag { default: "false" } needs CHECK,
        /// Further health checks, which must all pass; the keys of the service are their defaults
        checks: ServiceChecks {},
        /// Accept any certificate in an HTTPS check
        tls_skip_verify: Flag { default: "false" } needs HTTPS_CHECK,
        /// Follow redirects on the same host in an HTTP check
        follow_redirects: Flag { default: "false" } needs HTTP_CHECK,
        /// The instance has no port, as a worker has none
        portless: Flag { default: "false" },
    }
}

record! {
    /// One of several checks of a service, as it is written in the configuration.
    RawServiceCheck:
    "Checks of services": {
        /// Health check, in the same forms as that of a service
        check: Text {},
        /// Name of the check, shown in status output and logs
        name: Text {},
        /// Identifies the check in Consul's API
        id: Text { default: "service:ID:NUMBER" },
        /// Interval between checks
        every_ns: Duration { key: "every" } needs CHECK,
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout" } needs CHECK,
        /// Consecutive failures before the check fails
        failures: Positive {} needs CHECK,
        /// Consecutive successes before it passes again
        successes: Positive {} needs CHECK,
        /// Request headers for an HTTP check
        headers: Tags {} needs HTTP_CHECK_TO_START,
        /// Status codes that an HTTP check accepts
        statuses: Text {} needs HTTP_CHECK_TO_START,
        /// Accept any certificate in an HTTPS check
        tls_skip_verify: Flag {} needs HTTPS_CHECK,
        /// Name that the certificate must have
        tls_server_name: Text { default: "the header Host, or the host in the URL" } needs HTTPS_CHECK,
        /// Follow redirects on the same host
        follow_redirects: Flag {} needs HTTP_CHECK,
    }
}

record! {
    /// Access to the keys with one prefix, as it is written in the configuration.
    RawKvToken:
    "Tokens for keys": {
        /// The secret that clients send; repeat it in further entries for further prefixes
        token: Secret {},
        /// Instead of a token: grant the prefix to every client of the Consul API on loopback
        loopback: Flag { default: "false" } needs CONSUL_PORT,
        /// Beginning of the keys that it covers, such as "app/"; "*" covers all
        prefix: Text {},
        /// What it allows: read, or write, which includes reading and sessions
        access: Text { default: "read" },
        /// What the log calls the token when it changes a key
        name: Text {},
    }
}

record! {
    /// Part of the store whose values are encrypted, as it is written in the configuration.
    RawEncryptedPrefix:
    "Encrypted prefixes": {
        /// Beginning of its keys, such as "secret/"
        prefix: Text {},
        /// Also accept plain values, which any member can forge, while an existing prefix is converted
        accept_plain: Flag { default: "false" },
    }
}

record! {
    /// Encryption key for a prefix, as it is written in the configuration.
    RawKvKey:
    "Encryption keys for prefixes": {
        /// The prefix, exactly as it is written in `encrypted_prefixes`
        prefix: Text {},
        /// Name of the key, such as "2027-01"; it is stored with each value, and must be the same on all hosts
        id: Text {},
        /// The key in base64; generate one with 'villein keygen'
        key: Secret {},
        /// Encrypt new values with this key; the other keys of the prefix only decrypt
        encrypts: Flag { default: "false" },
    }
}

record! {
    /// Scheduled job, as it is written in the configuration.
    RawJob:
    "Jobs": {
        /// Name of the job and of its lock; must be the same on all hosts that may run it
        name: Text {},
        /// When it runs, as the five fields of cron: minute, hour, day of the month, month and day of the week
        schedule: Text {},
        /// Time zone of the schedule, such as Europe/Berlin
        time_zone: Text { default: "UTC" },
        /// Command that does the work; an exit status other than 0 is a failure
        run: Text {},
        /// User who runs the command
        user: Text { default: "the agent's user" },
        /// Time after which the command is stopped, and the run counts as failed
        timeout_ns: Duration { key: "timeout", default: "no limit" },
    }
}

record! {
    /// Request to a site, as it is written in the configuration.
    RawSiteCheck:
    "Site checks": {
        /// Name of the site, shown in status output and logs
        name: Text {},
        /// What clients request: http://HOST:PORT/PATH, the same with https, or tcp://HOST:PORT
        check: Text {},
        /// Duty whose hosts serve the site; each of them gets the same request at its own address
        duty: Text {},
        /// Check every site whose host name an instance has in this tag, at the address in `check`
        tag: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "5s" },
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "5s" },
        /// Consecutive failures before the site counts as down
        failures: Positive { default: "3" },
        /// Request headers for an HTTP check, such as `Host`
        headers: Tags {} needs HTTP_CHECK_TO_START,
        /// Status codes that an HTTP check accepts, such as "200-399,401"
        statuses: Text { default: "200-299" } needs HTTP_CHECK_TO_START,
        /// Text that the response body must contain
        contains: Text {} needs HTTP_CHECK,
        /// Accept any certificate in an HTTPS check
        tls_skip_verify: Flag { default: "false" } needs HTTPS_CHECK,
    }
}

record! {
    /// TLS for one address, as it is written in the configuration.
    RawTls:
    "TLS": {
        /// The address, exactly as it is written in `http_addr` or `consul_addr`
        address: Text {},
        /// PEM file with the certificate, followed by its intermediate certificates
        cert_file: Path {},
        /// PEM file with the private key; it may be the same file
        key_file: Path {},
        /// PEM file with certificate authorities; every client then needs a certificate from one of them
        client_ca_file: Path {},
    }
}

record! {
    /// Duty that this host offers, as it is written in the configuration.
    RawDuty:
    "Duties": {
        /// Name of the duty; must be the same on all hosts that can run it
        name: Text {},
        /// Command that keeps running while this host holds the duty
        run: Text {},
        /// Command that starts the duty and exits; an alternative to run
        start: Text {} needs STOP,
        /// Command that stops the duty; it is retried until it succeeds
        stop: Text {},
        /// Election priority; the standby with the highest value takes over first
        priority: Number { default: "0" },
        /// Preempt a holder that has a lower priority (failback)
        take_back: Flag { default: "false" },
        /// Maximum number of hosts that hold the duty at once, up to 64
        at_most: Positive { default: "1" },
        /// Health check that must pass for this host to acquire and keep the duty: a command, http://HOST:PORT/PATH, the same with https, or tcp://HOST:PORT; an empty HOST means this host
        check: Text {},
        /// Command that fences the previous holder, which may be frozen; it must succeed before this host starts the duty
        fence: Text {},
        /// How long the run command may take to stop before it is killed
        grace_ns: Duration { key: "grace", default: "10s" } needs DUTY_COMMAND,
        /// Time the duty needs to stop completely; if this host is partitioned, failover is delayed by this much
        ends_in_ns: Duration { key: "ends_in", default: "10s with a quorum, start, and a stop other than true; or else 0s" },
        /// Floating addresses that the leader holds, such as "10.0.0.100/24 dev eth0"
        addresses: Texts {},
        /// Routes that the leader holds, such as "default via 10.0.0.1 src 10.0.0.100"
        routes: Texts {},
        /// Health check that runs only on the leader, once the duty has started; it has the same forms as check
        leader_check: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "5s" } needs DUTY_CHECK_TO_REPEAT,
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "5s" } needs DUTY_CHECK,
        /// Consecutive failures before this host gives up the duty
        failures: Positive { default: "1" } needs DUTY_CHECK,
        /// Consecutive successes before this host is eligible again
        successes: Positive { default: "1" } needs DUTY_CHECK,
        /// Request headers for HTTP checks, such as `Host`
        headers: Tags {} needs HTTP_CHECK_TO_START,
        /// Status codes that HTTP checks accept, such as "200-399,401"
        statuses: Text { default: "200-299" } needs HTTP_CHECK_TO_START,
        /// Treat check as a preference: a host that fails it leads only while no host passes it
        may_fail: Flag { default: "false" },
        /// Preempt a holder that has a lower priority once this host has been healthy for this long
        take_back_after_ns: Duration { key: "take_back_after" } needs PREEMPTION,
        /// Elect the leader by a quorum of voters; if false, the duty's own hosts elect it, so two are enough, but each side of a partition runs it
        quorum: Flag { default: "true" },
        /// Command that runs whenever this host becomes a standby, also after a boot; it must succeed before this host can lead
        standby: Text {},
        /// Accept any certificate in an HTTPS check
        tls_skip_verify: Flag { default: "false" } needs HTTPS_CHECK,
        /// Without a quorum, run start again on the leader once another host that ran the duty at the same time has stopped
        start_after_overlap: Flag { default: "false" } needs START_WITHOUT_QUORUM,
    }
}
