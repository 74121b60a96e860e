package rest

import (
	"encoding/json"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/gateway/internal/service"
	"github.com/mortarmq/mortarmq/internal/batchitem"
	"github.com/mortarmq/mortarmq/internal/endpoint"
	"github.com/mortarmq/mortarmq/internal/workflow"
	"github.com/mortarmq/mortarmq/wire"
	"github.com/mortarmq/mortarmq/wire/api"
)

type workflowRequest = workflow.Request[client.Message]

// stepName is what a save, a spawn and a wait have in common.
type stepName struct {
	Receipt string `json:"receipt"`
	Name    string `json:"name"`
}

type saveBody struct {
	Items []struct {
		stepName
		Value json.RawMessage `json:"value,omitempty"`
	} `json:"items" max:"1024"`
}

// saved has an item for each of a saveBody.
type saved struct {
	Items  []savedItem `json:"items"`
	Failed int         `json:"failed"`
}

type savedItem struct {
	Step  *api.Step  `json:"step,omitempty"` // if an earlier save has won
	Error *api.Error `json:"error,omitempty"`
}

func (r request) save() error {
	var body saveBody
	if err := r.decodeUpTo(ackBytesMax, &body); err != nil {
		return err
	}
	if body.Items == nil {
		return service.Invalid(`the body must be {"items": [...]}, each with receipt, name and value`)
	}
	saves := make([]workflowRequest, len(body.Items))
	for i, item := range body.Items {
		saves[i] = workflowRequest{Action: wire.WorkflowSave, Receipt: item.Receipt, Name: item.Name, Value: item.Value}
	}
	outcomes, err := r.Caller.ChangeWorkflows(r.Context(), r.topic, saves...)
	answer := saved{Items: make([]savedItem, len(outcomes))}
	for i, o := range outcomes {
		answer.Items[i].Step = o.Step
		if o.Err != nil {
			answer.Items[i].Error = errorOf(service.FailureOf(o.Err))
			answer.Failed++
		}
	}
	return r.answer(answer, err)
}

type spawnBody struct {
	stepName
	Queue string           `json:"queue"`
	First uint32           `json:"first,omitempty"`
	Items []batchitem.Item `json:"items,omitempty" max:"1000"` // wire.MaxSpawn
	Mark  string           `json:"mark,omitempty"`
	Seal  bool             `json:"seal,omitempty"`
}

func (r request) spawn() error {
	var b spawnBody
	if err := r.decodeUpTo(batchBytesMax, &b); err != nil {
		return err
	}
	spawn := workflowRequest{Action: wire.WorkflowSpawn, Queue: b.Queue, First: b.First, Value: []byte(b.Mark), Seal: b.Seal}
	for i := range b.Items {
		m, err := b.Items[i].Message()
		if err != nil {
			return service.Invalid("item %d: %s; none was spawned", i+1, reason(err))
		}
		if err := r.ReserveDecoded(messageOverhead + headerOverhead*len(m.Headers)); err != nil {
			return err
		}
		spawn.Children = append(spawn.Children, m)
	}
	return r.changeWorkflow(b.stepName, spawn)
}

type waitBody struct {
	stepName
	Kind          string `json:"kind"`
	Signal        string `json:"signal,omitempty"`
	Timeout       string `json:"timeout,omitempty"`
	Until         string `json:"until,omitempty"`
	AllowFailures bool   `json:"allow_failures,omitempty"`
}

var waitActions = map[string]wire.WorkflowAction{
	api.StepSet: wire.WorkflowWaitSet, api.StepWait: wire.WorkflowWaitTime, api.StepSignal: wire.WorkflowWaitSignal,
}

func (r request) wait() (err error) {
	var b waitBody
	if err := r.decode(&b); err != nil {
		return err
	}
	action, known := waitActions[b.Kind]
	switch {
	case !known:
		return service.Invalid("kind must be set, signal or wait")
	case b.Kind == api.StepSet && b.Timeout+b.Until != "":
		return service.Invalid("the wait for a set has no timeout and no until")
	case b.Kind != api.StepSet && b.AllowFailures, b.Kind != api.StepSignal && b.Signal != "":
		return service.Invalid("allow_failures needs the kind set, and signal the kind signal")
	}
	wait := workflowRequest{Action: action, Signal: b.Signal, AllowFailures: b.AllowFailures}
	if b.Timeout != "" {
		timeout, err := duration("timeout", b.Timeout, time.Duration(wire.MaxLongDelayMillis)*time.Millisecond)
		if err != nil {
			return err
		}
		wait.Timeout = &timeout
	}
	if b.Until != "" {
		if wait.Until, err = time.Parse(time.RFC3339, b.Until); err != nil {
			return service.Invalid("until must be a time such as 2030-01-31T12:00:00Z, not %.40q", b.Until)
		}
	}
	return r.changeWorkflow(b.stepName, wait)
}

func (r request) changeWorkflow(step stepName, change workflowRequest) error {
	change.Receipt, change.Name = step.Receipt, step.Name
	outcomes, err := r.Caller.ChangeWorkflows(r.Context(), r.topic, change)
	if err != nil {
		return err
	}
	return r.answer(outcomes[0], outcomes[0].Err)
}

func (r request) signal() error {
	var body api.Signal
	if err := r.decode(&body); err != nil {
		return err
	}
	args, err := endpoint.SignalArgs(r.topic, "", r.item, r.query.Get("name"), body)
	if err != nil {
		return service.Invalid("%v", err)
	}
	return r.answer(service.Call(r.Context(), r.Caller, endpoint.Signal, args))
}
