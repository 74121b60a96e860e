package plan

// Words that stand for numbers in the arguments of faults.
var (
	areaWords = []string{"journal", "superblock", "metadata", "topics", "checkpoints"}
	laneWords = []string{"journal", "background", "read"} // in the order of disk.Lane
	onWords   = []string{"now", "journal_write", "journal_prepare", "superblock_write", "checkpoint_write",
		"segment_create", "metadata_write", "copy_write", "copy_whole", "copy_switch"}
	dirWords = []string{"both", "to_node", "from_node"}
)

// onCopy is the first of the onWords that are about the copy of a checkpoint
// from another node: half of it, all of it, and half of the switch to it.
const onCopy = 7

// Arguments that several kinds of fault have.
var (
	area        = Param{Name: "area", Unit: Word, Words: areaWords, What: "the files that are hit"}
	down        = Param{Name: "down", Unit: Time, Max: 24 * hour, What: "how long until the broker starts again"}
	direction   = Param{Name: "dir", Unit: Word, Words: dirWords, What: "in which direction"}
	packetDelay = Param{Name: "delay", Unit: Time, Max: hour, Default: 50 * millisecond, What: "of a packet; half of it to twice as much"}
	rotPlace    = Param{Name: "place", Unit: Word, Words: []string{"any", "last_entry", "sealed_segment", "snapshot"}, What: "a certain place instead of the area"}
	// powerLossOn is about the start that follows when the broker has ended
	// over a request that failed.
	powerLossOn = Param{Name: "power_loss_on", Unit: Word, Words: onWords, What: "lose power when the next start does this to the disk; now: do not"}
)

// lasting declares how long a fault lasts.
func lasting(def int64) Param {
	return Param{Name: "for", Unit: Time, Max: 24 * hour, Default: def, What: "how long it lasts"}
}

var crashArgs = []Param{
	down,
	{Name: "mid_turn", Unit: Flag, Max: 1, What: "1: after a part of the next turn's effects"},
	{Name: "on", Unit: Word, Words: onWords, What: "crash when the broker has done this to the disk, before it is synced"},
	{Name: "in_recovery", Unit: Count, Max: 100, What: "how often to crash again while the broker recovers"},
}

var processKinds = hittingNodes([]*Kind{
	{Name: "kill", About: Process, Args: crashArgs, draw: repeated((*generator).kill, 4),
		What: "The broker's process is killed. What it wrote survives."},
	{Name: "power_loss", About: Process, Args: crashArgs, draw: repeated((*generator).powerLoss, 4),
		What: "The machine loses its power. Of what was not synced any part survives."},
	{Name: "crash_at", About: Process, Args: crashAtArgs, draw: (*generator).crashesAt,
		What: "The broker crashes at a counted effect on its disk: in a recovery, a rewrite of the journal or a checkpoint, once or twice."},
	{Name: "stop", About: Process, Args: []Param{down}, draw: repeated((*generator).stop, 2),
		What: "The broker is asked to stop, drains its connections and ends."},
	{Name: "pause", About: Process, Args: []Param{lasting(second)}, draw: repeated((*generator).pause, 3),
		What: "The broker's process gets no processor time."},
})

var diskKinds = hittingNodes([]*Kind{
	{Name: "disk_slow", About: Disk, draw: repeated((*generator).diskSlow, 3),
		What: "The disk is slow.",
		Args: []Param{{Name: "latency", Unit: Permille, Max: 1_000_000, Default: 1000, What: "of its requests"}, lasting(second)}},
	{Name: "slow_sync", About: Disk, // drawSlow draws it
		What: "Every sync takes long.",
		Args: []Param{{Name: "takes", Unit: Time, Max: hour, Default: second, What: "how much longer than usual"}, lasting(minute)}},
	{Name: "disk_stall", About: Disk, draw: repeated((*generator).diskStall, 3),
		What: "One of the disk's queues completes nothing.",
		Args: []Param{{Name: "lane", Unit: Word, Words: laneWords, What: "which queue"}, lasting(second)}},
	{Name: "sync_fail", About: Disk, draw: (*generator).syncFails,
		Args: []Param{area, powerLossOn, {Name: "no_space", Unit: Flag, Max: 1, What: "1: it fails with ENOSPC, not with EIO"}},
		What: "The next sync fails once, and the disk forgets what it was to sync."},
	{Name: "write_fail", About: Disk, Args: []Param{area, powerLossOn}, draw: repeated((*generator).writeFail, 2),
		What: "The next write fails once, after a part of it."},
	{Name: "disk_full", About: Disk, draw: repeated((*generator).diskFull, 2),
		What: "The disk is full.",
		Args: []Param{{Name: "free", Unit: Bytes, Max: 1 << 40, What: "bytes that are left"}, lasting(second)}},
	{Name: "descriptor_limit", About: Disk, draw: repeated((*generator).descriptorLimit, 4),
		What: "The process has hardly any file descriptor left.",
		Args: []Param{{Name: "free", Unit: Count, Max: 1000, What: "how many files it may open beside those that are open"}, lasting(second)}},
	{Name: "sync_lie", About: Disk, Beyond: true, draw: sometimesBeyond(30, (*generator).syncLie),
		What: "Syncs report success and do nothing.",
		Args: []Param{{Name: "n", Unit: Count, Min: -1, Max: 1_000_000, Default: 1, What: "how many; -1: all from now on"}}},
	{Name: "bit_rot", About: Disk, Beyond: true, draw: sometimesBeyond(40, (*generator).bitRot),
		What: "A bit of a file flips, mostly in what was written lately.",
		Args: []Param{area, {Name: "n", Unit: Count, Min: 1, Max: 100, Default: 1, What: "how many times"}, rotPlace}},
	{Name: "lose_file", About: Disk, Beyond: true, Args: []Param{area}, draw: sometimesBeyond(20, (*generator).loseFile),
		What: "A file vanishes."},
	{Name: "misdirect_write", About: Disk, Beyond: true, Args: []Param{area}, draw: sometimesBeyond(20, (*generator).misdirectWrite),
		What: "The next write reports success and lands in another place."},
	{Name: "read_fail", About: Disk, Beyond: true, Args: []Param{area}, draw: sometimesBeyond(20, (*generator).readFail),
		What: "A range of a file cannot be read until it is overwritten."},
})

var clockKinds = hittingNodes([]*Kind{
	{Name: "wall_step", About: Clock, draw: repeated((*generator).wallStep, 3),
		What: "The wall clock jumps.",
		Args: []Param{{Name: "by", Unit: Time, Min: -1000 * hour, Max: 1000 * hour, What: "how far"}}},
	{Name: "clock_rate", About: Clock, draw: repeated((*generator).clockRate, 2),
		What: "The monotonic clock runs slow or fast from now on.",
		Args: []Param{{Name: "rate", Unit: Permille, Min: 1, Max: 1_000_000, Default: 1000, What: "how much time passes on it in a second"}}},
})

var networkKinds = []*Kind{
	{Name: "cut", About: Network, Args: []Param{client}, draw: repeated((*generator).cut, 5),
		What: "The connections of a client break."},
	{Name: "cut_all", About: Network, Args: []Param{nodeParam}, draw: repeated((*generator).cutAll, 2),
		What: "Every connection breaks at once, and all clients connect again."},
	{Name: "half_open", About: Network, Args: []Param{client}, draw: repeated((*generator).halfOpen, 3),
		What: "The connections of a client fall silent, and neither end notices."},
	{Name: "partition", About: Network, draw: repeated((*generator).partition, 3),
		What: "No packet passes between a client and the broker.",
		Args: []Param{client, direction, lasting(second)}},
	{Name: "slow_link", About: Network, draw: repeated((*generator).slowLink, 2),
		What: "The network between a client and the broker is slow.",
		Args: []Param{client, packetDelay, lasting(second)}},
}

var clientKinds = []*Kind{
	{Name: "client_crash", About: Client, Args: []Param{client, lasting(second)}, draw: repeated((*generator).clientCrash, 4),
		What: "A client's process dies and starts again."},
	{Name: "client_leave", About: Client, Args: []Param{client, lasting(second)}, draw: repeated((*generator).clientLeave, 5),
		What: "A consumer leaves its group in good order and joins again."},
	{Name: "client_stall", About: Client, Args: []Param{client, lasting(second)}, draw: repeated((*generator).clientStall, 4),
		What: "A client's process gets no processor time."},
}
