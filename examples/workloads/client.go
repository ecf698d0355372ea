// Speaks the client protocol of `gloomers test --client`. Copy this file next to your client, whose main calls Run:
//
//	go build -o client client.go lock_service.go
//
// See docs/servers.md for a tutorial, and docs/clients.md for the protocol.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"syscall"
	"time"
)

// setupRetryDelay separates attempts at setup. Elections take longer, so a shorter delay would only fill the log.
const setupRetryDelay = 250 * time.Millisecond

// Object is a JSON object.
type Object = map[string]any

// Workload holds a client's turns. Setup and Final may be nil.
type Workload struct {
	// Setup prepares the server. It is repeated after an error, because a new cluster may not have a leader yet.
	Setup func(*Client) error
	// Main performs one turn of the main phase, which is usually one operation.
	Main func(*Client)
	// Final performs the last turn, after all faults have healed.
	Final func(*Client)
}

// Client is one client of a test. Use it from one goroutine at a time.
type Client struct {
	Name    string        // this client's host name, such as c0
	Index   int           // this client's number, from 0
	Clients int           // the number of clients
	Nodes   []string      // the host names of all nodes
	Node    string        // the node that this client should use
	Rate    float64       // turns per second, over all clients
	Timeout time.Duration `json:"-"` // how long to wait for a reply
	// Restarts counts how often this client has been killed and restarted.
	Restarts int
	// Random is seeded anew for each turn. A turn that uses it for all of its choices stays the same when other turns
	// are removed from a plan.
	Random *rand.Rand `json:"-"`

	input          chan line
	values, lastID int
}

// ErrFailed marks an operation that definitely did not take effect, and never will. Wrap it to give a reason:
// fmt.Errorf("%w: the queue is empty", ErrFailed).
var ErrFailed = errors.New("failed")

// NodeError is an error reply from a Maelstrom-style node.
type NodeError struct {
	Code int
	Text string
}

func (e NodeError) Error() string { return fmt.Sprintf("error %d: %s", e.Code, e.Text) }

// Is makes Maelstrom's definite errors match ErrFailed.
func (e NodeError) Is(target error) bool {
	switch e.Code {
	case 1, 10, 11, 12, 14, 20, 21, 22, 30:
		return target == ErrFailed
	}
	return false
}

// idsPerStart is the number of unique values and message IDs that a client can use between two restarts.
const idsPerStart = 1_000_000

// Unique returns an integer that no other call returns, on any client.
func (c *Client) Unique() int {
	c.values++
	return (c.values-1)*c.Clients + c.Index
}

// Do reports action as one operation, and returns whether it succeeded. The outcome is ok without an error, fail
// after an error that wraps ErrFailed, and info after any other error. A nil result keeps the invocation's value.
// Return a result together with an error only if it is real, such as a message whose acknowledgment timed out.
func (c *Client) Do(f string, value any, action func() (any, error)) bool {
	send(Object{"type": "invoke", "f": f, "value": value})
	if reply := c.nextInstruction(); reply.Type != "invoked" {
		log.Panicf("expected invoked, got %s", reply.Type)
	}
	result, err := action()
	if result == nil {
		result = value
	}
	switch {
	case err == nil:
		send(Object{"type": "ok", "f": f, "value": result})
	case errors.Is(err, ErrFailed):
		send(Object{"type": "fail", "f": f, "error": err.Error()})
	default:
		send(Object{"type": "info", "f": f, "value": result, "error": err.Error()})
	}
	return err == nil
}

// RPC sends a request to a Maelstrom-style node, and decodes the body of its reply into reply, which may be nil. It
// returns a NodeError for an error reply, and another error after a timeout.
func (c *Client) RPC(node string, request Object, reply any) error {
	c.lastID++
	body := Object{}
	for key, value := range request {
		body[key] = value
	}
	body["msg_id"] = c.lastID
	send(Object{"src": c.Name, "dest": node, "body": body})
	timeout := time.NewTimer(c.Timeout)
	defer timeout.Stop()
	for {
		select {
		case <-timeout.C:
			return fmt.Errorf("%s did not reply within %v", node, c.Timeout)
		case message := <-c.input:
			var header struct {
				Type      string
				InReplyTo int `json:"in_reply_to"`
			}
			must(json.Unmarshal(message.Body, &header))
			if header.InReplyTo != c.lastID {
				continue
			}
			if header.Type == "error" {
				var failure NodeError
				must(json.Unmarshal(message.Body, &failure))
				return failure
			}
			if reply != nil {
				must(json.Unmarshal(message.Body, reply))
			}
			return nil
		}
	}
}

// Run takes turns until gloomers closes stdin.
func Run(workload Workload) {
	c := &Client{Random: rand.New(rand.NewSource(0)), input: make(chan line)}
	go read(c.input)
	for {
		switch turn := c.nextInstruction(); turn.Type {
		case "setup":
			var settings struct{ Timeout float64 }
			must(json.Unmarshal(turn.text, &settings))
			must(json.Unmarshal(turn.text, c))
			c.Timeout = time.Duration(settings.Timeout * float64(time.Second))
			c.values, c.lastID = c.Restarts*idsPerStart, c.Restarts*idsPerStart
			for workload.Setup != nil {
				err := workload.Setup(c)
				if err == nil {
					break
				}
				log.Print("setup will be repeated: ", err)
				time.Sleep(setupRetryDelay)
			}
		case "main":
			var settings struct{ Seed int64 }
			must(json.Unmarshal(turn.text, &settings))
			c.Random.Seed(settings.Seed)
			workload.Main(c)
		case "final":
			if workload.Final != nil {
				workload.Final(c)
			}
		}
		send(Object{"type": "done"})
	}
}

// line is an instruction from gloomers, which has a Type, or a message from a node, which has a Body.
type line struct {
	Type string
	Body json.RawMessage
	text json.RawMessage
}

// nextInstruction returns the next line from gloomers itself, and skips late replies from nodes.
func (c *Client) nextInstruction() line {
	for {
		if next := <-c.input; next.Type != "" {
			return next
		}
	}
}

// read forwards the lines of stdin, and exits at the end of the input.
func read(lines chan<- line) {
	decoder := json.NewDecoder(os.Stdin)
	for {
		var next line
		err := decoder.Decode(&next.text)
		if err == io.EOF {
			os.Exit(0)
		}
		must(err)
		must(json.Unmarshal(next.text, &next))
		lines <- next
	}
}

// output is the real stdout, which the protocol keeps to itself. Anything else that the program prints goes to the
// client's log.
var output = func() *json.Encoder {
	stdout, err := syscall.Dup(1)
	must(err)
	syscall.CloseOnExec(stdout)
	// Dup2 is missing on some platforms. Dup returns the lowest free descriptor, which is now 1.
	must(syscall.Close(1))
	_, err = syscall.Dup(2)
	must(err)
	return json.NewEncoder(os.NewFile(uintptr(stdout), "protocol"))
}()

func send(line Object) { must(output.Encode(line)) }

func must(err error) {
	if err != nil {
		panic(err)
	}
}
