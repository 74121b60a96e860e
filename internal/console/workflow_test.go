//go:build linux || darwin

package console_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"testing"
)

// Goal: the page of a workflow shows its steps, its children and its wait, and
// can retry, signal and cancel it.
func TestWorkflow(t *testing.T) {
	t.Parallel()
	p, n := newTab(t), openNode(t, "", map[string]string{"listen_http": "127.0.0.1:0"})
	call := func(method, path string, body object) []byte {
		t.Helper()
		var content []byte
		if body != nil {
			content = must(json.Marshal(body))
		}
		url := "http://" + n.HTTPAddr() + "/v1/topics/" + path
		request := must(http.NewRequestWithContext(t.Context(), method, url, bytes.NewReader(content)))
		request.Header.Set("Mortarmq-Workflows", "2")
		response := must(http.DefaultClient.Do(request))
		defer response.Body.Close()
		answer := must(io.ReadAll(response.Body))
		if response.StatusCode >= 300 || bytes.Contains(answer, []byte(`{"error":{`)) {
			t.Fatalf("%s: %s", path, answer)
		}
		return answer
	}
	receive := func(queue string) string {
		t.Helper()
		var page struct{ Items []struct{ Receipt string } }
		must(0, json.Unmarshal(call("POST", queue+"/receive?max=1&wait=60s&lease=10m", nil), &page))
		if len(page.Items) == 0 {
			t.Fatalf("%s has no job", queue)
		}
		return page.Items[0].Receipt
	}
	reject := func(queue, receipt, text string) {
		call("POST", queue+"/nack", object{"receipts": []string{receipt}, "reject": true, "text": text})
	}

	call("PUT", "orders", object{"queue": true})
	call("PUT", "labels", object{"queue": true})
	call("POST", "orders/batch", object{"task": "fulfil", "value": `{"order":17}`})
	receipt := receive("orders")
	charge, parcels := object{"id": int64(1<<60 + 1), "note": "<b>paid</b>"}, []object{{"value": "a"}, {"value": "b"}}
	call("POST", "orders/save", object{"items": []object{{"receipt": receipt, "name": "charge", "value": charge}}})
	call("POST", "orders/spawn", object{"receipt": receipt, "name": "print", "queue": "labels", "seal": true, "items": parcels})
	call("POST", "orders/wait", object{"receipt": receipt, "name": "print", "kind": "set"})
	reject("labels", receive("labels"), "out of paper")

	p.visit(n.url)
	p.click(`a[href$="topic=orders&state=suspended"]`, "1")
	p.see("Suspended 1", "Delayed 0", "Suspended jobs", "the children of “print”")
	p.click(".rows a", "fulfil")
	p.see("It waits for the children of “print”", "1152921504606846977", "<b>paid</b>", "1 of 2", "0 done, 1 failed")
	p.see("Child 0 dead", "out of paper", "Child 1")
	p.click(".timeline a", "Child 0")
	p.click("main a", "orders: print, child 0")

	call("POST", "labels/ack", object{"receipts": []string{receive("labels")}})
	reject("orders", receive("orders"), "a child has failed")
	p.click(".bar button", "Retry")
	p.see("Began as", "1 done, 0 failed")
	reject("labels", receive("labels"), "still out of paper")
	reject("orders", receive("orders"), "a child has failed again")
	p.click(".bar button", "Skip failed")
	p.click("dialog button", "Skip them")
	receipt = receive("orders")
	call("POST", "orders/wait", object{"receipt": receipt, "name": "print", "kind": "set"})
	call("POST", "orders/wait", object{"receipt": receipt, "name": "delivered", "kind": "signal", "timeout": "14d"})
	p.see("print children done", "It waits for the signal “delivered”", "Times out in")

	p.click(".bar button", "Signal")
	p.fill("value", "door")
	p.click("dialog button", "Send")
	p.see("The value is not JSON.")
	p.fill("value", `{"by":"door"}`)
	p.click("dialog button", "Send")
	receipt = receive("orders")
	call("POST", "orders/wait", object{"receipt": receipt, "name": "delivered", "kind": "signal"})
	call("POST", "orders/wait", object{"receipt": receipt, "name": "cool-off", "kind": "wait", "timeout": "3d"})
	p.see(`{"by":"door"}`, "It waits for the end of “cool-off”")
	// Without a history nobody knows when the done child has ended.
	p.wait(`[...document.querySelectorAll(".timeline li")].find((li) => li.textContent.startsWith("Child 1"))?.querySelector(".number").textContent === ""`)
	if *screenshots != "" {
		p.click("#toast button", "×")
		p.picture("workflow", 780)
	}

	p.click(".bar button", "Cancel")
	p.click("dialog button", "Cancel the workflow")
	p.wait(`document.querySelector(".subject .badge").textContent === "cancelled"`)

	// A saga whose failure was saved, and whose hook lacks its queue.
	call("POST", "orders/batch", object{"task": "saga", "value": "{}", "on_dead": "tell_support?queue=support"})
	receipt = receive("orders")
	call("POST", "orders/step", object{"receipt": receipt, "action": "status", "name": "paid", "value": "by card", "version": 2})
	call("POST", "orders/step", object{"receipt": receipt, "action": "fail", "name": "ship", "last": true, "error": object{"type": "Lost", "message": "at sea"}})
	call("POST", "orders/step", object{"receipt": receipt, "action": "catch", "name": "ship"})
	reject("orders", receipt, "it has given up")
	p.open("search?topic=orders&task=saga")
	p.click(".rows a", "saga")
	p.see(`paid "by card"`, "ship step caught", "Lost: at sea", "tell_support waits for its queue")
	p.click(".bar button", "Retry from a step")
	p.click("dialog button", "Forget and retry")
	p.see("Began as")
	p.lacks("at sea")
}
