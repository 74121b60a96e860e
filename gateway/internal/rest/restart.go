package rest

import (
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

type restartBody struct {
	Receipt       string         `json:"receipt"`
	Value         batchitem.Text `json:"value,omitempty"`
	ValueEncoding string         `json:"value_encoding,omitempty"`
	ForSignals    bool           `json:"for_signals,omitempty"`
	Log           string         `json:"log,omitempty"`
	Checked       bool           `json:"checked,omitempty"`
}

func (r request) restart() error {
	var b restartBody
	if err := r.decodeUpTo(ackBytesMax, &b); err != nil {
		return err
	}
	content := api.Content{Value: b.Value.Content, ValueEncoding: b.ValueEncoding}
	_, value, err := content.Bytes()
	switch {
	case err != nil:
		return service.Invalid("%.200s", err.Error())
	case b.Value.Given && len(value) == 0:
		return service.Invalid("the value of a restart cannot be empty: leave it out to keep the job's value")
	case b.Value.Given && b.ForSignals:
		return service.Invalid("a restart for signals keeps the job's value: leave out value")
	}
	restart := workflowRequest{Action: wire.WorkflowRestart, Value: value, Log: b.Log}
	if b.ForSignals {
		restart.Action = wire.WorkflowRestartForSignals
	}
	return r.changeWorkflow(stepName{Receipt: b.Receipt, Checked: b.Checked}, restart)
}
