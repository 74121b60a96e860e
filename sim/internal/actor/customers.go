package actor

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/clock"
	"github.com/mortarmq/mortarmq/net"
	"github.com/mortarmq/mortarmq/node/format/feature"
	"github.com/mortarmq/mortarmq/node/machine"
	"github.com/mortarmq/mortarmq/node/op"
	"github.com/mortarmq/mortarmq/node/query"
	"github.com/mortarmq/mortarmq/node/query/inspect"
	"github.com/mortarmq/mortarmq/node/query/operator"
	"github.com/mortarmq/mortarmq/sim/plan"
	"github.com/mortarmq/mortarmq/sim/prng"
	"github.com/mortarmq/mortarmq/sim/simnet"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
	"github.com/mortarmq/mortarmq/wire/joboption"
)

// The queues of a shop. Customers are erased in shopQueue, shopLog and shopMail
// only.
const (
	shopQueue   = "shop"
	shopKids    = "shop-kids" // has children and hooks, without keys
	shopDead    = "shop-dead" // the dead-letter topic of shopKids
	shopPayroll = "payroll"   // has the same keys, and must keep them
	shopLog     = "shop-log"  // has a partitioned group
	shopMail    = "shop-mail" // has what handlers publish

	shopReaders    = "shop-readers" // the group of shopLog
	canaryPrefix   = "Cy"
	shopPartitions = 2
)

var shopQueues = []string{shopDead, shopKids, shopQueue, shopPayroll}

// shop runs jobs for a few customers, and erases one after the other. All that
// belongs to a customer begins with that customer's canary, followed by its
// kind. It is a worker and an operator at once, and waits for no response: it
// looks at the leader's state instead. shopWatch has the checks.
type shop struct {
	absentClient
	shopWatch
	handlers
	rand   *prng.Rand
	net    *simnet.Host
	nextAt clock.Instant
	until  clock.Instant
	isOpen bool // its queues exist
	more   bool // see customers_more.go
	logID  op.TopicID
	queues []string

	hasHandlers bool // see customers_handlers.go and customers_shared.go

	conn   net.ConnID
	term   int // of the leader that conn is for
	addr   string
	online bool
	reader wire.FrameReader
	waits  int // the ticks since the last frame
	logs   map[op.DeliveryID][]string
}

// customer is one key with its erasure.
type customer struct {
	canary  string // 8 bytes, because a checkpoint has keys in words of that size
	key     string // the canary, or a key that other jobs have too
	jobs    int    // how many more it publishes
	eraseAt clock.Instant
	receipt api.ErasureReceipt
	id      [16]byte

	isOneJob  bool     // only first is erased, and it has the key of a neighbour
	first     recordAt // its first job
	hasCopies bool     // there are more jobs or letters than that

	acceptsLoss bool       // its erasure may cancel a job that others rely on
	failedChild wire.JobID // the child that a batch has spawned for it, once that has failed

	isAsked     bool
	isBegun     bool
	isSpoiled   bool // it has content that the erasure need not find
	wasOnDisk   bool
	completedAt clock.Instant
}

func (w *Actors) openShop(e *plan.Event) {
	if w.shop != nil {
		return
	}
	s := &shop{rand: prng.New(e.Seed), net: w.Net.Host(WorkflowHost + "shop"), nextAt: w.Now, until: w.Now.Add(e.Span("for"))}
	s.more, s.logs = e.On("more"), map[op.DeliveryID][]string{}
	s.queues, s.hasHandlers = shopQueues, e.On("handlers")
	if s.hasHandlers {
		s.queues = append(slices.Clone(shopQueues), shopMail)
	}
	s.handlers = handlers{topicIDs: map[string]uint16{}, idle: map[string]uint64{}}
	s.shopWatch = shopWatch{w: w, owners: map[recordAt]*customer{}, links: map[recordAt]op.Sequence{}}
	w.shop, w.others = s, append(w.others, s)
}

// ShopLogs returns the job logs that the shop has sent for a delivery.
func (w *Actors) ShopLogs(delivery op.DeliveryID) []string {
	if w.shop == nil {
		return nil
	}
	return w.shop.logs[delivery]
}

func (s *shop) host() *simnet.Host { return s.net }

func (s *shop) due() clock.Instant {
	if s.net.Pending() {
		return s.w.Now
	}
	return s.nextAt
}

func (s *shop) unfinished() string {
	if i := slices.IndexFunc(s.customers, func(c *customer) bool { return c.completedAt == 0 }); i >= 0 && s.isOpen {
		return fmt.Sprintf("the erasure of %s is not complete", s.customers[i].canary)
	}
	return ""
}

func (s *shop) disconnect() {
	s.hangUp()
	s.nextAt = clock.Never
	s.checkFilesAtEnd()
}

func (s *shop) hangUp() {
	if s.addr != "" {
		s.net.Submit([]net.Request{{Kind: net.RequestAbort, Conn: s.conn}})
	}
	s.addr, s.online = "", false
	s.forgetConnection()
}

func (s *shop) send(m interface{ Append([]byte) []byte }) { s.sendFrame(m.Append(nil)) }

func (s *shop) sendFrame(frame []byte) {
	s.net.Submit([]net.Request{{Kind: net.RequestSend, Conn: s.conn, Data: frame}})
}

func (s *shop) turn() {
	for _, e := range s.net.Poll(nil, 64<<10) {
		if e.Conn == s.conn && s.addr != "" {
			s.onEvent(&e)
		}
	}
	if s.w.Now < s.nextAt {
		return
	}
	s.nextAt = s.w.Now.Add(clock.Duration(s.rand.Range(20, 200)) * clock.Millisecond)
	n := s.w.Leader()
	if !s.w.Ready || !n.Serving() || n.Stopping() {
		return
	}
	v := n.Process().Machine().View()
	meter := *v.Work()
	defer func() { *v.Work() = meter }() // these lookups are no work of the node
	isOver := s.w.Quiesced || s.w.Now >= s.until
	if s.isOpen = s.hasQueues(n, v, isOver) && (!s.more || s.hasLog(n, v, isOver)); !s.isOpen {
		return
	}
	s.learnTopics(v)
	if !isOver && len(s.customers) < 8 && (s.unbegun() < 2 && s.rand.Bool(200) || len(s.customers) == 0) {
		s.addCustomer()
	}
	for _, c := range s.customers {
		s.serve(n, v, c)
	}
	// An erasure may wait for a batch, which needs a worker.
	if isOver && s.unbegun() == 0 && (!s.hasHandlers || s.unfinished() == "") {
		s.hangUp()
		if _, exists := v.GroupByName([]byte(shopReaders)); exists && s.unfinished() == "" {
			n.Query(query.New(operator.DeleteGroup{Group: shopReaders})) // a run ends only when no partitioned group lags
		}
		return
	}
	s.work(n)
	s.flush()
}

func (s *shop) unbegun() (n int) {
	for _, c := range s.customers {
		if !c.isBegun {
			n++
		}
	}
	return n
}

// hasQueues asks for the first queue that is missing, unless it is too late.
func (s *shop) hasQueues(n Node, v machine.View, isOver bool) bool {
	for _, name := range s.queues {
		if _, exists := v.DefaultGroup(name); exists {
			continue
		}
		c := op.Configuration{Topic: name, Create: true, Queue: true, Partitions: shopPartitions}
		if c.SetDeadLetterTopic = name == shopKids; c.SetDeadLetterTopic {
			c.DeadLetterTopic = shopDead
		}
		c.Settings = c.Settings.With(op.SettingAttempts, 3).With(op.SettingLease, 2000).With(op.SettingRetentionGrace, 0).
			With(op.SettingRetentionSettled, uint64(s.rand.Intn(2))).With(op.SettingRetentionForce, 0).With(op.SettingHistory, 3_600_000)
		// Without a history, only its tags tell whose a result is once the
		// job's record is gone.
		if name == shopMail && s.rand.Bool(700) {
			c.Settings = c.Settings.With(op.SettingHistory, 0).With(op.SettingRetentionSettled, 1)
		}
		if !isOver {
			n.Query(query.New(operator.Configure{Configuration: c}))
		}
		return false
	}
	return true
}

func (s *shop) addCustomer() {
	c := &customer{canary: fmt.Sprintf("%s%06x", canaryPrefix, s.rand.Intn(1<<20)<<4|len(s.customers)), jobs: 2 + s.rand.Intn(8)}
	c.key = oneOf(s.rand, c.canary, fmt.Sprint("customer-", len(s.customers)))
	c.eraseAt = s.w.Now.Add(clock.Duration(s.rand.Range(300, 4000)) * clock.Millisecond)
	s.rand.Fill(c.id[:])
	c.receipt = inspect.ReceiptOfKey(c.id, []byte(c.key), []string{shopQueue})
	if s.more {
		c.receipt.Topics = append(c.receipt.Topics, shopLog)
		if c.isOneJob = s.rand.Bool(300); c.isOneJob {
			c.key, c.jobs = c.canary, 1
		}
	}
	if s.hasHandlers {
		c.receipt.Topics, c.receipt.ErasesPublished = append(c.receipt.Topics, shopMail), s.rand.Bool(750)
		c.receipt.KeepsPublished = !c.receipt.ErasesPublished
	}
	s.customers = append(s.customers, c)
}

// serve publishes the next job of c beside one that must stay, or erases c.
func (s *shop) serve(n Node, v machine.View, c *customer) {
	publish := func(queue, key, value string, options api.Options, canary string) {
		headers, _ := joboption.Encode(options)
		headers = wire.AppendHeader(headers, "note", canary+" header")
		n.Query(query.New(operator.Publish{Topic: queue, Key: []byte(key), Value: []byte(value), Headers: headers}))
	}
	e, isKnown := v.Erasures().ByID(c.id)
	if s.more && e.State != machine.ErasureRemoving && c.completedAt == 0 && !s.w.Quiesced {
		s.readRemoved(n, v, c)
	}
	switch {
	case isKnown && c.completedAt == 0 && c.key != c.canary && !s.w.Quiesced && s.rand.Bool(100):
		publish(shopQueue, c.key, "kept, because it is later", api.Options{}, "")
	case isKnown && s.hasHandlers && c.key != c.canary && !s.w.Quiesced && s.rand.Bool(50):
		publish(shopQueue, c.key, "kept "+kindMails, api.Options{}, "") // the customer has returned
	case isKnown:
	case s.w.Now >= c.eraseAt || s.w.Quiesced:
		s.erase(n, v, c)
		if s.rand.Bool(700) {
			n.Query(query.New(operator.Redrive{Topic: shopQueue, Batch: operator.Batch{Max: 100}}))
		}
	case c.jobs > 0:
		c.jobs--
		options := api.Options{OnDead: "undo?queue=" + shopKids, OnCancel: "undo?queue=" + shopKids}
		value := c.canary + " " + oneOf(s.rand, "done", "dead", "dead", "flow")
		if s.hasHandlers && s.rand.Bool(500) {
			value = c.canary + " " + kindMails
		}
		if c.isOneJob {
			publish(shopQueue, "neighbour-0", value, options, c.canary)
			break
		}
		publish(shopQueue, c.key, value, options, c.canary)
		if s.more {
			publish(shopLog, c.key, c.canary+" event", api.Options{}, c.canary)
			publish(shopLog, fmt.Sprint("neighbour-", s.rand.Intn(4)), "kept in the log", api.Options{}, "")
			s.addNames(n, v, c, value)
		}
		if s.hasHandlers && s.rand.Bool(300) {
			s.addRebuild(c)
		}
		// In an older format, a dead batch would hold up the erasure for ever.
		if s.hasHandlers && c.jobs == 1 && v.Settings().Version >= feature.QuotedErrors && s.rand.Bool(500) {
			publish(shopQueue, "batch", fmt.Sprint(batchPrefix, slices.Index(s.customers, c)), api.Options{}, "")
		}
		publish(shopQueue, fmt.Sprint("neighbour-", s.rand.Intn(4)), "kept beside it", api.Options{}, "")
		if c.key != c.canary {
			publish(shopPayroll, c.key, "kept elsewhere", api.Options{}, "")
		} else if c.jobs == 0 {
			limit := op.LimitChange{Key: c.key, Limits: op.Overrides("").With(op.SettingMaxRunningPerKey, 9)}
			n.Query(query.New(operator.SetLimit{In: inspect.In{Topic: shopQueue}, Limit: limit}))
		}
	case s.rand.Bool(100):
		// A signal waits for no step, and only a workflow that sleeps keeps it.
		if job := s.lastFlow; s.owners[job] == c {
			signal := &api.Signal{Name: "other", Value: []byte(`"` + c.canary + ` signal"`)}
			n.Query(query.New(operator.Signal{In: inspect.In{Topic: shopQueue}, Job: job.id(n, v), Signal: signal}))
		}
	}
}

// work keeps a connection to the leader, and asks it for jobs.
func (s *shop) work(n Node) {
	switch s.waits++; {
	case s.addr != n.Addr() || s.term != n.Term() || s.waits > 20:
		s.hangUp()
		s.conn, s.term, s.addr, s.reader, s.waits = s.conn+1, n.Term(), n.Addr(), wire.FrameReader{}, 0
		s.net.Submit([]net.Request{{Kind: net.RequestDial, Conn: s.conn, Addr: s.addr}})
	case s.online && s.waits == 1:
		for _, name := range s.queues[1:] {
			r := &wire.Receive{Topic: []byte(name), ID: s.rand.Uint64() | 1, MaxMsgs: 4, LeaseMillis: wire.LeaseOfGroup, Flags: wire.FlagSubMustExist}
			if s.hasHandlers {
				r.Flags |= wire.FlagReceiveStamp
			}
			if s.hasHandlers && (name == shopQueue || name == shopMail) {
				s.receiveIdleOrBusy(r)
			} else {
				s.send(r)
			}
		}
	}
}

func (s *shop) onEvent(e *net.Event) {
	switch e.Kind {
	case net.EventOpened:
		const flags = wire.FlagConnectServerInfo | wire.FlagConnectJobs | wire.FlagConnectHeaders | wire.FlagConnectOptions
		s.send(&wire.Connect{ProtocolVersion: wire.Version, ClientFlags: flags, Token: s.w.ClientToken()})
	case net.EventBytes:
		s.reader.Feed(e.Data)
		for f, ok, _ := s.reader.Next(); ok; f, ok, _ = s.reader.Next() {
			var m wire.Msg
			if s.more && !s.online && f.Op == wire.OpOK {
				s.send(&wire.Sub{Group: []byte(shopReaders), TopicID: uint16(s.logID), Partition: wire.PartitionAny, CreditCount: 8, CreditBytes: 64 << 10})
			}
			if s.online, s.waits = s.online || f.Op == wire.OpOK, 0; f.Op == wire.OpMsg && m.Decode(f.Payload) == nil {
				s.run(&m)
			}
			s.onAnswer(f)
		}
	case net.EventClosed:
		s.hangUp()
	default:
	}
}

func (s *shop) call(receipt wire.Receipt, name string, r wire.WorkflowRequest) {
	r.Receipt, r.Name = receipt, []byte(name)
	s.send(&wire.Call{ID: s.rand.Uint64() | 1, Method: []byte(wire.MethodWorkflow), Body: r.Append(nil)})
}

// run sends all requests of a job at once.
func (s *shop) run(m *wire.Msg) {
	receipt := m.Receipt(wire.ClusterTag(s.w.ClusterID))
	owner, kind, _ := bytes.Cut(m.Value, []byte(" "))
	text := func(what string) []byte { return fmt.Appendf(nil, `"%s %s"`, owner, what) }
	call := func(name string, r wire.WorkflowRequest) { s.call(receipt, name, r) }
	isHook := wire.Headers(m.Headers).Get(joboption.HeaderEndedJob) != nil
	if string(kind) == kindMails || s.hasHandlers && isHook && s.rand.Bool(300) {
		s.publishFrom(m)
	}
	switch batch := s.customerOfBatch(m); {
	case batch != nil:
		s.runBatch(receipt, batch)
	case s.more && op.TopicID(m.TopicID) == s.logID:
		s.consume(receipt)
	case string(kind) == "flow" && !isHook:
		children := []wire.Pub{{Value: fmt.Appendf(nil, "%s done", owner)}, {Value: fmt.Appendf(nil, "%s dead", owner)}}
		if s.hasHandlers && s.rand.Bool(500) {
			children[0].Value = fmt.Appendf(nil, "%s %s", owner, kindMails)
		}
		call("step", wire.WorkflowRequest{Value: text("step")})
		call("phase", wire.WorkflowRequest{Action: wire.WorkflowStatus, First: 1, Value: text("status")})
		call("", wire.WorkflowRequest{Action: wire.WorkflowWrite, Value: append(text("chunk"), '\n')})
		call("set", wire.WorkflowRequest{Action: wire.WorkflowSpawn, Flags: wire.FlagWorkflowSeal, Queue: []byte(shopKids), Children: children})
		call("go", wire.WorkflowRequest{Action: wire.WorkflowWaitSignal, Signal: []byte("go")})
	case string(kind) == kindFails:
		s.ownerOf(m.Value).failedChild = wire.JobID{Tag: m.JobTag, Partition: m.Partition, Sequence: m.Sequence}
		fallthrough
	case string(kind) == "dead" && !isHook:
		nack := receipt.Nack(wire.NackReject)
		nack.Flags, nack.Text = nack.Flags|wire.FlagNackText, text("error")
		s.logs[op.DeliveryID(nack.DeliveryID)] = []string{string(text("log"))}
		s.sendFrame(wire.AppendLog(nack.Append(nil), 0, string(text("log"))))
	default:
		s.send(&wire.ResultAck{Ack: receipt.Ack(), Result: text("result")})
	}
}
