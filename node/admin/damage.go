package admin

import (
	"github.com/mortarmq/mortarmq/node/inspect"
)

func damageBody(d *inspect.DamageInfo) Damage {
	return Damage{Topic: d.Topic, Partition: d.Partition, DiagnosticID: d.DiagnosticID, Path: d.Path, Offset: d.Offset, Sequence: Uint64(d.Sequence), What: d.What}
}

func damageBodies(list []inspect.DamageInfo) []Damage {
	var bodies []Damage
	for i := range list {
		bodies = append(bodies, damageBody(&list[i]))
	}
	return bodies
}
