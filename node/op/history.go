package op

// HistoryPartition is where a queue has the history of its jobs. Like
// ResultsPartition, no client can name it. Since version 7.
const HistoryPartition = StepsPartition + 1

func (o *Op) decodeHistory(value []byte) bool {
	o.History = value
	switch o.Kind {
	case KindHistory, KindDeal, KindAck, KindNack, KindExpire, KindDeadLetter, KindWorkflow:
		return true
	}
	return false
}
