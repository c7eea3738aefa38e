//! The remedies of `status`, `doctor` and `why`. Each row of the table of problems names its remedies from this list, so that one
//! test covers them all.
//!
//! Invariant: each remedy has a command in single quotes.

use std::fmt::{self, Display};

/// What to do about a problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remedy {
    template: Option<&'static str>,
    text: String,
}

impl Remedy {
    /// For a note that calls for no action.
    pub const NONE: Remedy = Remedy { template: None, text: String::new() };

    /// Whether it is empty, or was made from one of these templates.
    pub(crate) fn is_one_of(&self, templates: &[&str]) -> bool {
        self.template.is_none_or(|template| templates.contains(&template))
    }
}

impl Display for Remedy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<Remedy> for String {
    fn from(remedy: Remedy) -> String {
        remedy.text
    }
}

/// A name or a path as one argument of a command. Remedies put commands in single quotes, so it has backslashes instead.
pub fn argument(bytes: &[u8]) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "_-./:=@%+,".contains(character);
    let escaped = |character| (!is_plain(character)).then_some('\\').into_iter().chain([character]);
    let word: String = crate::text::escape::line(bytes).chars().flat_map(escaped).collect();
    if word.starts_with('-') { format!("-- {word}") } else { word }
}

macro_rules! remedies {
    ($($name:ident($($argument:ident),*) = $text:literal;)+) => {
        $(pub fn $name($($argument: impl Display),*) -> Remedy {
            Remedy { template: Some(template::$name()), text: fmt::format(format_args!($text)) }
        })+

        /// The text of each remedy, with its placeholders in braces.
        pub mod template {
            $(pub const fn $name() -> &'static str {
                $text
            })+
        }

        /// The texts of all remedies, with their placeholders in braces.
        pub const ALL: &[&str] = &[$($text),+];
    };
}

remedies! {
    // Hosts
    failed_host(host) = "run 'systemctl status villein' on that host; if it is gone for good, remove it with 'villein force-leave {host}'";
    failed_hosts(host) = "run 'systemctl status villein' on those hosts; remove each that is gone for good, as with 'villein force-leave {host}'";
    unreachable_host(ip, host) = "try 'ping {ip}', and run 'systemctl status villein' on that host; if it is gone for good, remove it with 'villein force-leave {host}'";
    stopped_agent() = "start the agent on that host with 'systemctl start villein'; 'journalctl -u villein' shows why it exited";
    flapping_host() = "run 'villein why' for the evidence, and 'villein doctor' to test the network";
    unresponsive_host() = "run 'villein doctor' to test the network path to it";
    not_asked() = "run 'villein status' again when fewer commands are running on this host, or on another one";
    silent_host() = "on that host, look at the firewall ('nft list ruleset'), the load ('uptime') and the log ('journalctl -u villein')";
    false_suspicions(host) = "the cause is its own network or load: run 'villein doctor' on {host}";
    failure_history(host) = "'villein why {host}' shows the evidence";
    unknown_member() = "list the members with 'villein members'";
    drained_host() = "run 'villein drain -off' on that host to end the drain";
    forgotten_drain() = "end it with 'villein drain -off' on that host, and add -service if only a service is drained; if the host is no longer needed, run 'villein leave' there";
    overload() = "on that host, find what uses the CPU, memory or disk with 'top' and 'vmstat 1'";
    write_failure(path) = "on that host, check free disk space with 'df -h', and file permissions with 'namei -l {path}'";
    hung_disk() = "on that host, look for a failing or overloaded disk with 'journalctl -k' and 'vmstat 1'";
    clock() = "synchronise the clocks with NTP: 'timedatectl set-ntp true' turns it on, and 'timedatectl' shows the status";
    old_release() = "upgrade those hosts to Villein 0.9, and then to this release; 'villein version' shows the installed one";

    // Configuration
    rejected_config() = "on that host, correct the error that 'villein validate /etc/villein' shows, and run 'villein reload'";
    pending_change() = "on that host, correct or undo the edit and run 'villein reload', with -force if you intend it; 'villein reload -dry-run' shows the change and its harm, and 'journalctl -u villein' why it was taken back";
    pending_restart() = "run 'systemctl restart villein' on that host, or undo the change and run 'villein reload'";
    pending_voters() = "undo the change and run 'villein reload', or make it on all hosts with the voters stopped, as docs/guides/voters.md describes";

    // Encryption
    missed_rotation(host) = "if that host has missed a key rotation, copy the keyring file from another member to it, and run 'systemctl restart villein' there; if it was removed or stolen, run 'villein force-leave -prune {host}' on a member";
    other_key() = "if this host has never joined, correct its encrypt_key or join token; if it has missed a key rotation, or its log says that the configured key is ignored, copy the keyring file from a member to it; then run 'systemctl restart villein'";
    reinstalled_host(host) = "run 'villein token' on a member, and give that token to 'villein join -token-file=-' on {host}; if another machine has its address now, run 'villein force-leave {host}'";
    missing_key(address) = "run 'villein token' on the host at {address}, and give that token to 'villein join -token-file=-' on this host; if this host is not meant to join, remove its former name there with 'villein force-leave'";
    locked_out() = "nothing, if that host was removed on purpose; otherwise run 'villein doctor' on it";
    old_key() = "set encrypt_key to the key that 'villein keys -list' shows, or remove it on hosts with a keyring file; then run 'villein reload'";
    worn_key() = "run 'villein keys -rotate'";
    sealed() = "run 'villein expel' to see how far each host is, and take the remaining steps on all";
    unfinished_encryption() = "remove gossip_verify_outgoing and then gossip_verify_incoming on all hosts, each followed by 'systemctl restart villein', as docs/guides/encryption.md describes";
    open_keys(host) = "upgrade those hosts to this release of Villein, or set rpc_auth on them; 'villein status {host}' shows what that one runs";
    other_key_or_label() = "check that 'encrypt_key' and 'label' are the same on both hosts; 'journalctl -u villein' there shows what it rejects";

    // Addresses and joining
    busy_port() = "stop the process that is using the port ('ss -lntup' names it), bring the address up, or configure another one";
    tls_files() = "install valid PEM files that the agent may read, and check them with 'villein validate /etc/villein'; the agent keeps trying";
    own_certificate() = "install a renewed certificate on that host, and run 'villein reload' there";
    checked_certificate() = "renew the certificate of the server that the check connects to, and reload that server; 'villein config' on that host shows the check's URL";
    site_certificate() = "renew the certificate on the site's load balancers, and reload them; 'villein duties' lists their hosts";
    lost_address() = "see 'ip address'; if the change is permanent, correct any 'bind' or 'advertise' that names the old address, and run 'systemctl restart villein'";
    rejoining() = "wait some seconds, and run 'villein status' again";
    lost_tcp() = "allow TCP to the gossip port in the firewalls; 'villein doctor' on that host finds the blocked direction, and 'villein status' on another one shows the cluster";
    minority() = "run 'villein status' on one of those hosts; if it is up, this host is in a minority partition";
    partitioned() = "test the network with 'villein doctor', and run 'villein status' on another host";
    unanswered_join(address) = "start the agent at {address} if it is down; otherwise run 'villein join {address}' to see the error";
    missing_members(address, hosts) = "start the agent at {address} if it is down; otherwise run 'villein join {address}' to see the error; if all other hosts stay down, end the wait by removing each, as with 'villein force-leave {hosts}'";
    silent_members(hosts) = "test the network with 'villein doctor', and run 'villein status' on another host; if all other hosts stay down, end the wait by removing each, as with 'villein force-leave {hosts}'";
    rejected_join(address) = "run 'villein join {address}' to see the error; this host needs the cluster's label and its current key, from a new join token or a member's keyring file; if it has never joined, you can instead correct encrypt_key and restart the agent";
    no_seed() = "set retry_join to the addresses of members, and run 'systemctl restart villein'";
    unresolved_seed(name) = "correct the name in retry_join, or its DNS record; test it with 'getent hosts {name}'";
    refusing_seed(place) = "start the agent at {place} with 'systemctl start villein'; if it is running, allow TCP and UDP to that port";
    unrouted_seed(place) = "add a route to {place}; 'ip route' shows the existing ones";
    silent_seed(ip, place) = "allow TCP and UDP to {place} in the firewall, also in the provider's; 'ping {ip}' shows whether that host is up";
    seed_behind_nat(addr) = "advertise a reachable address on every host behind NAT: set -advertise={addr} on the host that was joined, and run 'systemctl restart villein' there";
    maybe_behind_nat(addr) = "if it is the host that was joined at {addr}, set -advertise={addr} there; otherwise look at its log ('journalctl -u villein') and its firewall ('nft list ruleset')";
    wrong_address(host, addr) = "if other hosts reach {host} at that address, set -advertise={addr} on {host}, and run 'systemctl restart villein' there";
    no_route(ip) = "add the address or route that 'ip route get {ip}' lacks, or advertise the same address family on all hosts";

    // Network tests
    blocked_both_ways(hosts) = "check the firewalls and routes between {hosts} with 'nft list ruleset' and 'ip route'";
    blocked(protocols, place) = "allow {protocols} to {place}; if neither 'nft list ruleset' nor the provider's firewall blocks it, look for overload with 'uptime'";
    small_mtu(host) = "on {host}, lower the MTU of the interface that 'ip route' shows to 1280, or allow ICMP 'fragmentation needed'";
    packet_loss() = "look for a congested or faulty link with 'ip -s link', and for rate limits with 'nft list ruleset'";
    overloaded_peer(host) = "{host} is overloaded, which has the same symptoms: run 'villein doctor' again when 'uptime' shows a normal load there";
    too_many_tests() = "run 'villein doctor' again in a minute";
    untested_members(host) = "to test others, name them, as in 'villein doctor {host}'";

    // Checks and services
    failing_check() = "run the check by hand on that host, and read 'journalctl -u villein'; the host returns to service when it passes";
    path_as_host_check() = "the check is a path but no program: write it as a URL such as \"http://:8080/health\", and run 'villein reload' on that host";
    path_as_service_check() = "the check is a path but no program: put \"http://\" before it, as in \"http:///\" or \"http:///health\", and run 'villein reload' on that host";
    failing_service() = "on that host, see 'systemctl --failed', 'ss -lntup' and the service's own log; it gets traffic again when its check passes";
    flapping_check() = "compare the times of the failures in 'journalctl -u villein' on that host with the service's own log; a higher 'successes' keeps traffic away meanwhile";
    mysql_ban() = "use a check that logs in, such as a ping by mysqladmin, and then run FLUSH HOSTS on the server: 'mysqladmin flush-hosts'";
    listens_elsewhere() = "make the service listen on the address of this host or on all addresses ('ss -lntup' shows where it does), or change 'advertise'";
    tags_too_long(how) = "{how}; 'villein validate /etc/villein' checks the size";
    failing_job_check() = "if 'villein status' shows the job as overdue, start there; otherwise run the job's check on that host by hand";
    failed_job(host, job) = "its output is in 'journalctl -u villein' on {host}; after the repair, run 'villein jobs -run={job}'";
    missed_job(job) = "undrain or start a host that has the job, see in 'villein duties' that no lock has its name, and run 'villein jobs -run={job}'; if its last host is gone for good, run 'villein kv delete _villein/jobs/{job}'";
    future_job(host, job) = "correct the clock of {host}, which 'timedatectl' shows; the next run ends this warning, and 'villein jobs -run={job}' starts one now";
    job_without_store() = "run 'villein init' on one host; it also replaces static voters";
    job_without_zone() = "install the package tzdata, or correct the job's time_zone; 'timedatectl list-timezones' has the names";
    job_named_as_duty() = "rename the job or the duty, and run 'villein reload'";
    job_without_record() = "make room in the store; 'villein voters' shows how full it is";
    locked_job(host) = "all hosts skip the job while its lock is held; on {host}, see with 'ps -ef --forest' and 'journalctl -u villein' whether that run hangs, and end it if it does";
    overdue_job() = "read the log of its scheduler, as with 'journalctl -u' and its unit, and then run it by hand; 'villein services' shows the hosts that watch it";
    all_drained() = "run 'villein drain -off' on one of its hosts; add -service or -instance if only that was drained";
    no_healthy_instance(service) = "'villein services {service}' shows why each instance is out of service";
    vanished_service(service) = "start an instance; if the service was removed on purpose, run 'villein services -dismiss {service}'";
    unknown_service() = "compare the name in that entry of \"files\", or in its template, with 'villein services'; correct it, or remove it if the service is retired; if it is right, start an instance";
    spellings(service) = "use one spelling on the hosts that 'villein services {service}' lists, or rename one if they are different services";
    full_list() = "move some instances to another host, one for each missing announcement; 'villein services' lists them";
    full_catalog() = "remove instances that 'villein services' lists, or split the cluster";
    unseen_instances(host) = "upgrade the hosts that route to these services; 'villein status {host}' shows what that one runs";
    dropped_registrations() = "run 'villein register' for them again, and set keep_registrations; or put them under 'services' in the configuration";
    replaced_by_register() = "to keep both, register both through the Consul API; 'villein services' shows which one has stayed";
    shared_check_id() = "to keep both, give each check its own CheckID, or none; 'villein services' shows which instance has stayed";
    abandoned_twins() = "have the application deregister when it stops, or keep its ID across restarts; 'villein deregister ID' removes an instance with all its twins";
    evicted_twins() = "register some of them on another host, or shorten their tags and Meta; if they are left over from earlier runs, have the application deregister when it stops; 'villein services' shows which instance they share";
    partial_filter() = "filter on Status, ServiceName, ServiceID or Node, or send that request to the agent of each host; 'villein status' names the checks that fail on any host";
    unchecked_session() = "an election of a leader needs no change; if its locks must outlast a failure of the host, give the session a TTL, of which it then lasts twice. 'curl 127.0.0.1:8500/v1/session/list' shows the sessions";
    missing_reader() = "restart that client; a container must mount the directory of catalog_socket. If it is gone for good, run 'systemctl restart villein'";

    // Sites
    failing_site() = "check that the load balancer runs on its hosts, and compare 'ss -lntp' and 'ip address' there with the check's URL; then read its configuration and log; 'villein services' shows the backends, and 'villein duties' the leader";
    redirecting_site(target) = "if the redirect to {target} is intended, put that page into the site check's \"check\", or set \"statuses\": \"200-399\" without \"contains\"; then run 'villein reload'";
    refusing_site(status) = "if the status {status} is intended, add it to the site check's \"statuses\"; otherwise correct the path in \"check\", or the Host or credentials in \"headers\"; then run 'villein reload'";
    erring_site() = "a load balancer or a backend reports an error: 'villein services' shows whether backends are healthy; if they are, read the load balancer's configuration and log, especially its own health checks";
    site_without_text() = "fetch the page with 'curl -i' and the check's URL; if it is the right page, correct \"contains\" in the site check and run 'villein reload'; otherwise another server or virtual host answers";
    compressed_site() = "checks do not decompress a body; set Accept-Encoding to \"identity\" in the site check's \"headers\", or check a page that is not compressed; then run 'villein reload'";
    site_with_tls_error() = "look at the certificate with 'curl -v' and the check's URL; renew it, or name it with Host in the site check's \"headers\", or set \"tls_skip_verify\"; after an edit, run 'villein reload'";
    tagged_site_with_tls_error(site) = "the load balancers may lack a valid certificate for {site}: add or renew it, and run 'villein status' for files that they could not update";
    site_that_answered(site, advice) = "it answered before, so first check its backends ('villein services') and recent changes ('villein why {site}'); then {advice}";
    unresolved_site(name) = "try 'getent hosts {name}' on the host that checks, and repair that name in DNS or in the site check's \"check\"";
    silent_site() = "on its load balancers, look at the firewall ('nft list ruleset'), the addresses ('ip address') and the load; 'villein duties' shows the leader";
    unreachable_site_address(duty) = "a host of its duty answers at its own address, so see whether 'villein duties' shows a leader; if so, compare 'ip address', 'ss -lntp' and 'nft list ruleset' there with that host and the check's URL; 'villein duties -move={duty}' moves the address to a standby";
    unknown_site_duty() = "compare 'duty' in that host's site check with the names in 'villein duties', correct the wrong one, and run 'villein reload'";
    too_many_sites() = "name some of the sites in a second tag too, add a site check for that tag before this one, and run 'villein reload'";
    unused_site_tag() = "give a service that tag with its host name, or correct \"tag\" in the site check; then run 'villein reload'";
    failing_site_host(host) = "on {host}, compare 'ss -lntp' with the check's URL, and the load balancer's configuration with that of the other hosts; until it is repaired, 'villein drain' there keeps the duty away";

    // Containers
    rejected_instance() = "change its labels, ports or registration as described; 'villein services' then lists it";
    silent_docker() = "start it, and check that 'docker ps' works for the agent's user; until then, checks can only take its containers out";
    held_container() = "see 'docker logs', then restart or remove the container";
    route_conflict() = "make the labels the same on all hosts, or give each definition a name of its own; until then, 'villein drain' on the hosts of one side restores the route";
    unhealthy_middleware() = "repair that instance, which 'villein services' lists; or repeat the labels of the middleware on each container that uses it";
    crash_loop(container) = "see 'docker logs {container}'";
    unpublished(ip) = "run 'villein compose publish' in its project, or start it with -p {ip}::PORT";
    public_port(container) = "publish the port only on the cluster's private address (see 'docker port {container}'); if this is intended, add the label villein.public=true";
    labels(change, container) = "{change}; 'docker inspect {container}' shows its labels";

    // Generated files and handlers
    failing_file() = "on that host, correct what the error names, and run 'villein reload', which tests the template first; 'journalctl -u villein' has the output of the commands; the agent retries automatically, but with the template that it has";
    rejected_file(log) = "on that host, read why in {log}; correct the template or the cause, and run 'villein reload'; the agent retries by itself only every 15 minutes";
    frozen_program() = "on that host, look for a stopped or hung process with 'ps ax', and restart the program; the agent keeps asking it";
    stopped_program() = "on that host, start the program, or use a reload command that succeeds while it is stopped, such as 'systemctl try-reload-or-restart'; the agent retries automatically";
    slow_program(log) = "on that host, read {log}, and follow the agent with 'journalctl -u villein'; it waits for up to 100 s";
    unloaded_file(log) = "on that host, read {log}, and check that the program reads this file, and that no other one answers \"loaded\"; then run 'villein reload'";
    edited_file() = "on that host, move the edit into the template, and run 'villein reload'; the agent keeps a hidden copy beside the file when it overwrites the edit";
    invalid_on_disk() = "on that host, restore what the error names before the program restarts, or undo a manual edit with 'villein reload'; the agent checks again every minute";
    unconfirmed_file() = "start the program; if it is running and the entry has \"loaded\", compare that with the address in the template and with 'ss -ltnp', and read the program's log";
    unobserved_program() = "compare the program's configuration files in 'ps ax' with this one; if the agent cannot see its processes, add \"loaded\", as docs/guides/generated-files.md describes";
    second_program() = "on that host, find the leftover process with 'ss -ltnp', and end it; if it is the only one, start the program so that \"reload\" reaches it; if \"reload\" uses a runtime API, set \"loaded\"";
    vanished_program(log) = "on that host, read why in {log}, and start the program; to stop it on purpose, run 'villein drain' first, or remove the file's entry";
    unwritable_file(path) = "give the agent write access, or the next update will fail; see 'namei -l {path}', and ReadWritePaths in 'systemctl cat villein'";
    failing_file_with_keys(template) = "on that host, see the file or the error with 'sudo villein render {template}', and run its check and reload commands by hand; the agent retries automatically, and 'villein reload' applies a corrected template";
    slow_file_command() = "on that host, find the command with 'systemctl status villein'; the agent ends it after 100 s, and retries";
    too_few_members() = "bring back the members that 'villein members' or 'villein services' shows as out, or lower 'at_least'";
    kept_instances(service) = "'villein services {service}' shows why each instance is out of service; the file is updated when one is back";
    unreadable_keys() = "see 'villein voters'";
    missing_value_key() = "install the key file with kv_keys on this host, beside encrypted_prefixes, and run 'villein reload'";
    unknown_value_key(key) = "add that key to kv_keys, and run 'villein reload'; if it is an old one, then run 'villein kv encrypt' on its prefix; if no host has it, store the value again with 'sudo villein kv put {key} -'";
    unverified_value(key) = "if other hosts can read it, copy their key file to this one; otherwise store the right value on a host whose key encrypts, with 'sudo villein kv put {key} -', or delete the key; the log of the host that has changed it names the author";
    plain_value(key) = "every member could read it, so change that secret, and store the new one on a host whose key encrypts, with 'sudo villein kv put {key} -'; the log of the host that has written it names the author; to convert a whole prefix, set accept_plain";
    missing_prefix() = "add the prefix to encrypted_prefixes on that host, and run 'villein reload'; to write there, the host also needs the key in kv_keys";
    unfinished_conversion(prefix) = "once all its writers encrypt, run 'sudo villein kv encrypt {prefix}', and then remove accept_plain on all hosts";
    misspelled_service() = "compare the name in the template with 'villein services', correct it, and run 'villein reload'; if the name is right, start an instance, or add file-service-misspelled to accept_warnings";
    unoffered_service() = "nothing, if the service is not in use yet; otherwise compare the name in the template with 'villein services'";
    invalid_value(key) = "store a valid value, or delete the key; to see it, run 'sudo villein kv get {key}'";
    empty_prefix(prefix) = "store a key below {prefix} with 'villein kv put', or correct the entry's 'prefix'; files that are no longer needed must be deleted by hand";
    failing_copy(key) = "correct what the error names: the file's owner, its commands, or the value, whose size 'sudo villein kv get {key} | wc -c' shows; the agent retries automatically";
    replaced_mount() = "run 'docker restart' for the container, and let no other program replace the file; or mount its directory instead";
    unseen_mounts() = "compare the files with the mounts in 'docker inspect', and mount their directories, or set \"in_place\": true";
    unreachable_backend(port) = "allow TCP port {port} from the load balancers in the firewall of each backend, and check with 'ss -lntp' there that the service listens on that address";
    probed_mysql() = "remove \"probe_backends\" from the file's entry, and run 'villein reload'; 'mysqladmin flush-hosts' on the server lifts a ban";
    unresolved_name(name) = "run 'getent ahosts {name}' on that host; correct its resolver, or the instance's address";
    file_warning() = "correct the member's name or tags (see 'villein members'), or change the file's entry or template and run 'villein reload'";
    malformed_site() = "correct that instance's tag, and run 'villein reload' on its host; a site is a host name such as shop.example.com, without a scheme, port, path or wildcard";
    site_without_certificate(key) = "store its certificate chain and private key with 'villein kv put {key} -', or correct the name in its service's tag";
    shared_site() = "remove the site from the tag of one service, or give its instances the same service name; 'villein services -format=json' shows their tags";
    failed_handler() = "read its output with 'journalctl -u villein' on that host";
    dropped_events() = "send the lost events again with 'villein event'; make the handler faster, or give it a higher 'concurrency' or 'queue'";
    readable_secret(path) = "run 'chmod o-rwx {path}'; if untrusted users may have read it, replace the key with 'villein keys -rotate', and replace the tokens";
    slow_handler() = "find its process with 'systemctl status villein', kill it if it is hung, and set a 'timeout' for the handler";

    // Duties
    no_leader() = "see 'villein duties', and 'journalctl -u villein' on the duty's hosts; they retry automatically, but a failed unit needs 'systemctl reset-failed'";
    no_standby() = "on a standby, read 'journalctl -u villein', and run the command or check that has failed by hand; after a repair, 'villein reload' there ends its wait; a failed unit needs 'systemctl reset-failed'; if the check can only pass on the leader, make it a leader_check or set may_fail";
    lost_standby(host) = "start that host and its agent, or give the duty to another host too; if it is gone for good, remove it with 'villein force-leave {host}'";
    differing_addresses() = "give the duty the same addresses on all hosts, and run 'villein reload' there; if you intend the difference, add duty-addresses-differ to accept_warnings";
    no_elected_leader() = "see 'villein duties', and 'journalctl -u villein' on the duty's hosts; they need no voters, and retry automatically";
    no_elected_standby() = "on a standby, run the duty's check by hand and read 'journalctl -u villein'; if it does not hear the leader, 'villein doctor' there tests the network";
    mixed_quorum() = "give the duty the same value of quorum on all hosts, and run 'villein reload' there; keep the standbys drained until then";
    several_leaders() = "allow UDP between them in the firewalls, or repair the network; 'villein doctor' on one of them tests it; until then, 'villein drain -force' takes the duty off a host";
    hung_guard() = "find its lock-guard processes with 'systemctl status villein', and send them SIGCONT; if that does not help, send them SIGKILL";
    outdated_guard() = "on that host, run 'villein drain', and then 'villein drain -off'; that replaces the guard, and a leader fails over";
    blocked_duty() = "read the command's output with 'journalctl -u villein' on that host; it retries automatically";
    locked_duty() = "on that host, stop the lock command or the program that holds a lease with the duty's name, and give its lock another name; 'ss -xtp' shows the agent's clients";
    unhealthy_leader() = "run the duty's check by hand on the hosts that 'villein duties' lists; the duty moves to the first one that passes and can start it";
    flapping_duty(duty) = "run 'villein why {duty}' for the reasons; correct a command that fails; if a check is too strict, raise its 'failures' or 'timeout'; after a drill, run 'villein duties -dismiss={duty}'";
    unreachable_address(duty) = "check the switch port and VLAN of that address's interface on both hosts; if clients cannot reach the address either, run 'villein duties -move={duty}', and repair the former leader's port even if the warning ends";
    overlapped_duty(duty) = "check that the duty works, and run its start command on the leader if it does not; then run 'villein duties -dismiss={duty}'; if that command is safe to repeat, set start_after_overlap";
    move_history(duty) = "'villein why {duty}' shows the reasons";
    stuck_duty(duty) = "on that host, read the stop command's output with 'journalctl -u villein', or stop the job by hand and run 'villein duties -ended={duty}'";
    address_conflict() = "on the host with that MAC address ('ip link'), stop keepalived or remove the address; if 'villein duties' lists this duty under two names, correct the misspelled one; if the duty needs no quorum and that host offers it too, repair the network between the two";

    // Voters and the store
    no_voters() = "run 'villein init' once, on any host; or join a cluster that has had it; after a restore from a backup, run 'villein voters recover'";
    awaited_store() = "provide what the problem names, or wait if a host is about to create the store; 'villein members' shows the hosts so far, and docs/guides/provisioning.md has the conditions";
    missing_named_store() = "start the cluster's other hosts, or test the network to them with 'villein doctor'; if all have lost their state, run 'villein voters recover', and import a backup";
    other_store_id() = "set store_id to the field 'store' of 'villein voters -format=json' on a voter; if that host is in the wrong cluster, run 'villein voters reset' on it";
    missing_voter() = "start its agent, test the network to it with 'villein doctor', or add a host that can take its vote; 'villein voters' shows the progress";
    blank_voter() = "wait until 'villein status' no longer shows this, and restart or rebuild no other voter meanwhile";
    missing_static_voter() = "run Villein on that host, or correct lease_voters to names from 'villein members'; duties need a quorum of voters";
    lost_quorum(hosts) = "start the agents of {hosts}, or test the network to them with 'villein doctor'; if they are lost for good, run 'villein voters recover'";
    lost_static_quorum(hosts) = "start the agents of {hosts}, or test the network to them with 'villein doctor'; if they are lost for good, change lease_voters as docs/guides/voters.md describes";
    no_store_leader() = "start the agents that 'villein voters' lists, or repair the network to them; if they are lost for good, run 'villein voters recover'";
    stopped_store(hosts) = "on {hosts}, check the disk with 'df -h' and 'vmstat 1', and read 'journalctl -u villein'; 'villein doctor' tests the network";
    silent_replica() = "on that host, check the disk and the load with 'vmstat 1', and read 'journalctl -u villein'; 'villein doctor' tests the network";
    unreachable_store() = "on that host, run 'villein voters', and test the network with 'villein doctor'";
    unknown_voters() = "allow UDP and TCP to the gossip port in the firewalls of both hosts, and test that with 'villein doctor'; if the token has this host's own address, set 'advertise' on the host that made it, and join with a new one";
    unfinished_change() = "see 'villein voters' for the host that it waits for, and check that host's disk and network; 'villein voters auto' lets the cluster choose others";
    single_voter() = "have three hosts in service: end their drains, or add one with 'villein join -token-file=-', and run 'villein voters auto' if the voters are pinned; or give the duty \"quorum\": false, if it may run twice in a partition; or set accept_single_voter on every host, because the vote can move, and run 'villein reload' on each";
    recovering() = "see 'villein voters'; if a host that it waits for is gone, run 'villein voters recover' again";
    stateless_voter() = "set snapshot_path, and run 'systemctl restart villein'";
    stateless_embedded_voter() = "call 'Builder::state_dir' in its program";
    unreadable_voter_list(path) = "check the file's permissions with 'namei -l {path}', and the disk with 'journalctl -k'; the agent keeps trying";
    different_voters() = "set the same lease_voters and lease_time on all hosts; compare 'grep -r lease_ /etc/villein'";
    blocking_voters(hosts) = "stop the agents of {hosts} with 'systemctl stop villein', and set the same lease_voters and lease_time on all hosts";
    obsolete_voters() = "remove it from the configuration, and run 'systemctl restart villein'";
    lease_time(time) = "set lease_time to {time}, and run 'systemctl restart villein'";
    failed_replica() = "the agent restarts it, and this warning ends once it has run for 30 s; if it keeps failing, check the disk with 'df -h' and 'vmstat 1'; if its log needs a later release, install that";
    lagging_replica() = "check that host's disk with 'vmstat 1' and its network with 'villein doctor', or replace it with 'villein voters set'";
    diverged_store() = "writes that only one copy has may be lost, so check the keys with 'villein kv export', and then run 'villein voters dismiss'; if the problem returns, no majority agrees, and docs/guides/voters.md describes how to choose a copy";
    kept_log(path) = "it may have keys that the store lacks, which 'villein kv export -log={path}' prints on that host; once you do not need it, remove it with 'rm {path}'";
    unowned_log() = "if its cluster still runs, reach that with 'villein join'; if most voters were renamed or restored, run 'villein voters recover', which compares all logs; 'villein voters reset' on that host discards the log, and first warns if no other host has its entries";
    two_stores() = "save the keys of the store to give up, as docs/guides/backup.md describes; then on each of its hosts, run 'villein voters reset', and join with a token of the other";
    many_sessions() = "find the client that leaks them in the Consul API, with 'curl 127.0.0.1:8500/v1/session/list'";
    full_store() = "see 'villein kv list', and make room with 'villein kv delete'";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_command_has_a_placeholder() {
        for text in ALL {
            for word in ["NAME", "PATH", "ADDRESS", "FILE", "DEVICE", "HOST"] {
                let mut words = text.split(|character: char| !character.is_ascii_alphabetic());
                assert!(!words.any(|found| found == word), "{text}");
            }
        }
    }

    #[test]
    fn argument_stays_one_word() {
        for (name, expected) in [("web1", "web1"), ("a b;$(c)", r"a\ b\;\$\(c\)"), ("-prune", "-- -prune")] {
            assert_eq!(argument(name.as_bytes()), expected);
        }
    }
}
