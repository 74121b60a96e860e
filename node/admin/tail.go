package admin

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/node/format"
	"github.com/mortarmq/mortarmq/node/inspect"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

// tail has the parameters topic, from (comma-separated, one per partition),
// back and max.
func (h *handler) tail(w http.ResponseWriter, r *http.Request) {
	q, err := tailQuery(r)
	if err != nil {
		badRequest("%v", err).reply(w)
		return
	}
	a, ok := h.queryOrReply(w, r, q)
	if !ok {
		return
	}
	body := Tail{Items: []Record{}, Next: uint64s(a.Next), Removed: a.Removed}
	var large largeValues
	for i := range a.Records {
		body.Items = append(body.Items, recordBody(a.Partitions[i], &a.Records[i], &large))
	}
	large.reply(w, body)
}

func tailQuery(r *http.Request) (inspect.Query, error) {
	v := r.URL.Query()
	q := inspect.Query{Kind: inspect.QueryTail, Topic: v.Get("topic"), Max: 100}
	var err error
	if q.Topic == "" {
		return q, fmt.Errorf("topic is missing")
	}
	if s := v.Get("max"); s != "" {
		if q.Max, err = strconv.Atoi(s); err != nil || q.Max < 1 {
			return q, fmt.Errorf("max must be a positive number")
		}
	}
	if s := v.Get("back"); s != "" {
		if q.Back, err = strconv.ParseUint(s, 10, 64); err != nil {
			return q, fmt.Errorf("back must be a number")
		}
	}
	q.From, err = sequences(v.Get("from"), "from")
	return q, err
}

// sequences parses a list of numbers, one per partition.
func sequences(list, name string) ([]uint64, error) {
	if list == "" {
		return nil, nil
	}
	count := strings.Count(list, ",") + 1
	if count > wire.MaxPartitions {
		return nil, fmt.Errorf("%s has more than %d numbers, and no topic has more partitions", name, wire.MaxPartitions)
	}
	numbers := make([]uint64, 0, count)
	for part := range strings.SplitSeq(list, ",") {
		n, err := strconv.ParseUint(part, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("%s must be a list of numbers", name)
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

func recordBody(partition uint16, r *format.Record, large *largeValues) Record {
	return Record{
		Partition: partition, Sequence: Uint64(r.Sequence), Time: timeOf(r.Timestamp),
		ProducerID: Uint64(r.ProducerID), ProducerSeq: Uint64(r.ProducerSeq), Content: large.record(r),
	}
}

// timeOf formats a time in Unix ms as FormatTime does.
func timeOf(ms uint64) string { return api.FormatTime(time.UnixMilli(int64(ms))) }
