//go:build linux

package randomapps

// This file has the scripts of TestErasedCustomers, which the workers in
// testdata/shop follow. Whatever a role's job stores has a canary, which is
// canary-CUSTOMER-ROLE-PLACE.

// shopOp is a statement of a script. Key is "customer" for the customer's.
type shopOp struct {
	Do   string   `json:"do"`
	Role string   `json:"role"`
	Key  string   `json:"key"`
	Ms   int      `json:"ms"`
	Body []shopOp `json:"body"`
}

// shopRole says what a job, a hook or a subscriber does. The hook of ROLE has
// the role ROLE-hook, and its subscribers have ROLE-single and ROLE-batch.
type shopRole struct {
	Queue string `json:"queue"` // without the language
	// Foreign says that the job belongs to another key. It has no canary, and
	// must outlive the customer.
	Foreign bool     `json:"foreign"`
	Script  []shopOp `json:"script"`
	Settled []shopOp `json:"settled"` // what on_settled publishes
}

const customersKey = "customer"

var shopRoles = func() map[string]shopRole {
	effect, report, reject := shopOp{Do: "effect"}, shopOp{Do: "report"}, shopOp{Do: "reject"}
	block := func(do string, body ...shopOp) shopOp { return shopOp{Do: do, Body: body} }
	with := func(do, role, key string) shopOp { return shopOp{Do: do, Role: role, Key: key} }
	own := func(queue string, script ...shopOp) shopRole { return shopRole{Queue: queue, Script: script} }
	foreign := func(script ...shopOp) shopRole { return shopRole{Queue: "main", Foreign: true, Script: script} }
	poll := func(role, key string) shopRole {
		return own("main", effect, shopOp{Do: "sleep", Ms: 2000}, block("repeat", with("publish", role, key)))
	}

	order := own("main",
		block("step", effect, report, with("publish", "receipt", ""), with("publish", "letter", ""), with("emit", "shipped", ""),
			shopOp{Do: "publish", Role: "reminder", Ms: 3_600_000}, with("publish", "payout", "payouts")),
		with("call", "part", "warehouse"), shopOp{Do: "signal"})
	order.Settled = []shopOp{with("publish", "survey", "")}

	return map[string]shopRole{
		"order": order,
		"part":  own("main", effect, report),
		// An idle worker takes this job in the commit of its publish.
		"receipt":  own("idle", block("step", effect, report, with("publish", "copy", "")), with("call", "page", "")),
		"page":     own("main", effect, report),
		"copy":     own("idle", effect),
		"letter":   own("busy", effect, shopOp{Do: "sleep", Ms: 50}),
		"reminder": own("main", effect),
		"survey":   own("idle", effect),
		"payout":   foreign(effect),

		"sleeper":      own("main", block("step", effect, report), shopOp{Do: "signal"}),
		"failure":      own("main", effect, report, reject),
		"failure-hook": own("main", effect, with("publish", "apology", "")),
		"apology":      own("idle", effect),

		// These run while the erasure begins, and publish afterwards.
		"slow": own("main", effect, report, block("gate", with("publish", "mail", ""), with("publish", "note", customersKey),
			with("emit", "shipped-late", ""), with("publish", "refund", "payouts"))),
		"mail":    own("idle", effect),
		"note":    own("main", effect),
		"refund":  foreign(effect),
		"poll":    poll("poll", customersKey),
		"watcher": own("main", effect, with("publish", "watch", "")),
		"watch":   poll("watch", ""),

		// Workflows of another key have the customer's jobs as their children.
		"summary":      foreign(block("step", effect), with("call", "line", customersKey)),
		"line":         own("main", effect, report),
		"audit":        foreign(block("step", effect), with("try", "check", customersKey)),
		"check":        own("main", effect, reject),
		"check-hook":   own("main", effect),
		"billing":      foreign(block("step", effect), with("call", "invoice", "")),
		"billing-hook": foreign(effect),
		"invoice":      foreign(block("step", effect), with("call", "charge", customersKey)),
		"invoice-hook": foreign(effect),
		"charge":       own("main", effect, reject),
		"charge-hook":  own("main", effect),

		"shipped": {}, "shipped-single": own("", effect), "shipped-batch": own("", effect),
		"shipped-late": {}, "shipped-late-single": own("", effect), "shipped-late-batch": own("", effect),
		"signup": {}, "signup-single": own("", effect, with("publish", "welcome", "")), "signup-batch": own("", effect),
		"welcome": own("idle", effect),
		"poison":  {}, "poison-single": own("", effect, reject), "poison-batch": own("", effect),
		// A batch with the events of many customers runs during the erasure.
		"bulletin": {}, "bulletin-single": own("", effect),
		"bulletin-batch": own("", effect, block("gate", with("publish", "digest", customersKey))),
		"digest":         own("idle", effect),
	}
}()

// rolesAfter returns the roles that must follow a role, itself included. If
// isGateOpen is false, it omits those behind a gate.
func rolesAfter(role string, isGateOpen bool) []string {
	if _, isEvent := shopRoles[role+"-single"]; isEvent {
		return append(rolesAfter(role+"-single", isGateOpen), rolesAfter(role+"-batch", isGateOpen)...)
	}
	roles := []string{role}
	var follow func([]shopOp)
	follow = func(script []shopOp) {
		for _, o := range script {
			switch {
			case o.Do == "step", o.Do == "gate" && isGateOpen:
				follow(o.Body)
			case o.Role != "" && o.Ms == 0:
				roles = append(roles, rolesAfter(o.Role, isGateOpen)...)
			}
		}
	}
	follow(shopRoles[role].Script)
	if _, dies := shopRoles[role+"-hook"]; dies {
		roles = append(roles, rolesAfter(role+"-hook", isGateOpen)...)
	}
	return roles
}
