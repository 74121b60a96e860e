package console

import (
	"encoding/json"
	"fmt"
	"strings"
	"sync"

	"github.com/mortarmq/mortarmq/node/op"
)

// settingTablePath is the one module of the console that is not a file.
const settingTablePath = "ui/setting-table.js"

// settingTable returns that module, which gives the console the rows of the
// broker's table of settings. types.d.ts declares it.
var settingTable = sync.OnceValue(func() []byte {
	rows := map[string]any{}
	for s := op.Setting(1); s.Valid(); s++ {
		info := s.Info()
		meaning := info.Usage
		if info.ZeroMeans != "" {
			meaning += "; 0 means " + info.ZeroMeans
		}
		rows[info.Name] = map[string]any{
			"meaning": strings.ToUpper(meaning[:1]) + meaning[1:] + ".", "isSwitch": info.Unit == op.UnitBool, "losesIf": info.LosesIf, "loss": info.Loss,
		}
	}
	text, _ := json.Marshal(rows) // strings and booleans cannot fail
	return fmt.Appendf(nil, "export const settingTable = %s;\n", text)
})
