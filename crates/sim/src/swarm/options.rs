//! Options of a world. They are drawn before everything else, so that worlds differ as much as real clusters do.

use crate::network::{Latency, Network};
use crate::seed::{Seed, draw_key};
use villein_core::config::{Coalesce, Config, Profile};
use villein_core::crypto::{Key, Keyring};
use villein_core::rng::Rng;
use villein_core::time::Duration;

/// Size, network and settings of a world.
#[derive(Clone, Debug)]
pub(super) struct Options {
    /// Nodes that join one by one, take the commands of operators, and may be struck by any fault.
    pub(super) nodes: usize,
    /// Further nodes of a large world. They know each other from the start, and only faults of the whole network strike them.
    pub(super) crowd: usize,
    pub(super) profile: Profile,
    /// Length of the time with faults.
    pub(super) fault_time: Duration,
    /// Keys of the cluster; none if it does not encrypt.
    pub(super) keys: Vec<Key>,
    pub(super) latencies: Vec<Vec<Latency>>,
    pub(super) is_mixed: bool,
    pub(super) is_labelled: bool,
    pub(super) is_merging: bool,
    /// Whether the nodes forget members that are gone within the lifetime of the world.
    pub(super) is_forgetful: bool,
}

/// Time after which such worlds forget members that are gone. It is longer than the time with faults.
const SHORT_MEMORY: Duration = Duration::from_mins(5);

/// Size above which a world is large. Each change then reaches so many nodes that the world can afford only a few hundred.
const LARGE: usize = 200;

/// The nodes of a large world that are not in its crowd.
const ACTIVE_NODES: usize = 10;

impl Options {
    /// Draws the options of a world, and its size unless that is given.
    pub(super) fn draw(seed: &Seed, size: Option<usize>) -> Options {
        let drawn = Options::draw_small(seed);
        match size {
            None => drawn,
            Some(nodes) if nodes <= LARGE => Options { nodes, ..drawn },
            // Slower timings and Serf's dialect would need hours of virtual time to agree.
            Some(size) => Options {
                nodes: ACTIVE_NODES,
                crowd: size - ACTIVE_NODES,
                profile: Profile::LAN,
                fault_time: Duration::from_secs(60),
                is_mixed: false,
                is_forgetful: false,
                ..drawn
            },
        }
    }

    pub(super) fn size(&self) -> usize {
        self.nodes + self.crowd
    }

    pub(super) fn is_large(&self) -> bool {
        self.crowd > 0
    }

    fn draw_small(seed: &Seed) -> Options {
        let mut rng = seed.rng("options");
        let nodes = match rng.below(8) {
            0 => 40 + rng.below(40),
            1 => 2 + rng.below(2),
            _ => 4 + rng.below(13),
        };
        let profile = [Profile::LAN, Profile::LAN, Profile::LOCAL, Profile::WAN][rng.below(4)];
        let zones = 1 + rng.below(3);
        let latency = |from, to| if from == to { Latency::LAN } else { Latency::WAN };
        Options {
            nodes,
            crowd: 0,
            profile,
            fault_time: Duration::from_secs(60) + rng.duration_below(Duration::from_secs(120)),
            keys: keys(&mut rng),
            latencies: (0..zones).map(|from| (0..zones).map(|to| latency(from, to)).collect()).collect(),
            is_mixed: rng.below(2) == 0,
            is_labelled: rng.below(4) == 0,
            is_merging: rng.below(4) == 0,
            is_forgetful: rng.below(4) == 0,
        }
    }

    pub(super) fn network(&self, seed: &Seed) -> Network {
        Network::with_zones(seed, &self.latencies)
    }

    /// Configures a node. In mixed worlds the nodes differ in several settings.
    pub(super) fn configure(&self, config: &mut Config, rng: &mut Rng) {
        config.profile = self.profile;
        config.snapshot = true;
        config.keyring =
            self.keys.first().map(|key| Keyring::new(key.clone(), []).expect("one key is a ring"));
        if self.is_labelled {
            config.label = "swarm".into();
        }
        if !self.is_merging {
            config.coalesce = None;
        } else if let Some(Coalesce { period, .. }) = &mut config.coalesce {
            *period = Duration::from_secs(2);
        }
        if self.is_forgetful {
            (config.reconnect_timeout, config.tombstone_timeout) = (SHORT_MEMORY, SHORT_MEMORY);
        }
        let [choice, other, third, fourth, fifth] = [2, 4, 4, 4, 3].map(|count| rng.below(count));
        if self.is_mixed {
            config.compression = choice == 0;
            config.rejoin_after_leave = choice == 0;
            config.coordinates = other > 0;
            config.protocol = if third == 0 { 4 } else { 5 };
            config.native = fifth > 0;
            config.udp_buffer_size = if fourth == 0 { 1200 } else { 1400 };
        }
    }
}

/// No keys, or the key of the cluster and the one that replaces it.
fn keys(rng: &mut Rng) -> Vec<Key> {
    if rng.below(2) == 0 {
        return Vec::new();
    }
    let [old, random] = [(); 2].map(|()| draw_key(rng));
    let old = Key::from_bytes(&old).expect("32 bytes are a key");
    let new = old.successor(random.first_chunk().expect("a key is longer than its random part"));
    vec![old, new]
}
