package limits

// State has the limits of the replicated state that a simulation lowers,
// because a short run would never reach them. Apply depends on them, so all
// machines that apply one log must have the same.
type State struct {
	Steps, Signals, StatusKeys, Patches, Children int // of one workflow

	StreamBytes, Spans int // of one stream

	SweepRows int // that one op frees or cancels
	Salts     int // of a partition
	SaltsKept int // though their jobs are gone
	RunJobs   int // in one run of a queue's index
	LateRuns  int // of a job, that a lookup in the history returns

	EndedCosts int // jobs of all queues whose reported costs outlast their ends
}
