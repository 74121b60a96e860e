package plan

import "github.com/mortarmq/mortarmq/sim/prng"

var backupKind = &Kind{Name: "backup", About: Operator, draw: (*generator).backups,
	What: "A backup is taken from the leader. If it completes, it is restored and compared.",
	Args: []Param{
		{Name: "chunk", Unit: Bytes, Min: 100, Max: 256 << 10, Default: 256 << 10, What: "the most that one read asks for"},
		{Name: "gap", Unit: Time, Max: minute, What: "between two reads"},
		{Name: "vanish", Unit: Count, Max: 1_000_000, What: "its program dies after so many reads; 0: never"}}}

func (g *generator) backups(r *prng.Rand) {
	if !r.Bool(150) {
		return
	}
	for range 1 + r.Intn(4) {
		g.add(r, g.anytime(r), "backup", num("chunk", pick(r, 5000, 40_000, 256<<10)),
			num("gap", pick(r, 0, 5, 50, 400)*millisecond), num("vanish", pick(r, 0, 0, 0, 0, 1, 6)))
	}
}
