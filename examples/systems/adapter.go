// Makes a server the node of a test: starts it, waits until it is healthy, and turns requests into calls of it.
//
// Put this file beside one whose main calls Run, such as etcd.go: go build -o node adapter.go etcd.go
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// Refused is an error of Maelstrom's protocol after which the operation certainly did not happen, as after a
// connection that was refused. After any other error it may have happened or not.
type Refused int

const (
	Unsupported Refused = 10
	Unavailable Refused = 11
	NoSuchKey   Refused = 20
	OtherValue  Refused = 22
	Conflict    Refused = 30
	unknown             = 13
)

func (code Refused) Error() string { return fmt.Sprintf("refused with code %d", int(code)) }

// Object is an object of JSON.
type Object = map[string]any

// Server has the operations of a workload; the others may be nil. Several are called at the same time.
type Server struct {
	// Command starts it, in a folder of its own. Leave it out if the server is a library within this program.
	Command []string
	// Healthy is called until it returns no error.
	Healthy func() error

	Read  func(key int) (int, error)
	Write func(key, value int) error
	Cas   func(key, old, new int) error

	Add     func(element int) error
	ReadAll func() ([]int, error)

	Transact func(operations [][]any) ([][]any, error)
}

// Clients of a test wait for a second.
var client = http.Client{
	Timeout:   900 * time.Millisecond,
	Transport: &http.Transport{MaxIdleConnsPerHost: 32},
	// Post follows redirects itself. After 301 or 302, net/http would send a GET, whose success would pass for the
	// success of the POST.
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

const maxRedirects = 10

// send posts body to url and follows redirects. It sends the body again only if the server has not processed it.
func send(url string, body []byte) (*http.Response, error) {
	wasProcessed := false
	for redirects := 0; redirects <= maxRedirects; redirects++ {
		var response *http.Response
		var err error
		if !wasProcessed {
			response, err = client.Post(url, "application/json", bytes.NewReader(body))
		} else if response, err = client.Get(url); err != nil {
			// Not wrapped, because a refused connection no longer means that nothing has happened.
			err = fmt.Errorf("cannot fetch the result: %v", err)
		}
		if err != nil {
			return nil, err
		}
		// Servers use 302 both for "send it there" and for "done, see there", so only a GET can follow it.
		status := response.StatusCode
		isRedirect := status == 301 || status == 303 || status == 307 || status == 308 || status == 302 && wasProcessed
		location, err := response.Location()
		if !isRedirect || err != nil {
			return response, nil
		}
		response.Body.Close()
		url, wasProcessed = location.String(), wasProcessed || status == http.StatusSeeOther
	}
	return nil, fmt.Errorf("more than %d redirects", maxRedirects)
}

// Post sends JSON to a server, and reads its JSON into answer.
func Post(url string, body, answer any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	response, err := send(url, text)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if text, err = io.ReadAll(response.Body); err != nil {
		return err
	}
	// 202 means that the server has not performed the request yet.
	if response.StatusCode/100 != 2 || response.StatusCode == http.StatusAccepted {
		return fmt.Errorf("%s: %.200s", response.Status, text)
	}
	if len(text) == 0 && response.StatusCode != http.StatusOK {
		return nil
	}
	return json.Unmarshal(text, answer)
}

type request struct {
	Src, Dest string
	Body      struct {
		Type                     string
		ID                       int      `json:"msg_id"`
		Names                    []string `json:"node_ids"`
		Key                      *int
		Value, From, To, Element int
		Txn                      [][]any
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func (server Server) start() {
	if server.Command != nil {
		process := exec.Command(server.Command[0], server.Command[1:]...)
		// Its output is this node's log; stdout belongs to the protocol.
		process.Stdout, process.Stderr = os.Stderr, os.Stderr
		must(process.Start())
		go func() {
			// A server that crashes is a node that crashes, so that the test shows its last words.
			if process.Wait() != nil {
				os.Exit(process.ProcessState.ExitCode())
			}
		}()
	}
	// One that was killed need not find the others at once: until it does, its operations fail.
	if _, err := os.Stat("was-healthy"); err != nil && server.Healthy != nil {
		for err := server.Healthy(); err != nil; err = server.Healthy() {
			// Printed every time, because a failed start shows only the end of the log, which the server writes too.
			fmt.Fprintln(os.Stderr, "not healthy yet:", err)
			time.Sleep(100 * time.Millisecond)
		}
		must(os.WriteFile("was-healthy", nil, 0o600))
		// A power failure must not undo the server's setup or this marker.
		syscall.Sync()
	}
}

// perform returns the body of the reply.
func (server Server) perform(message request) Object {
	var err error
	body := message.Body
	reply := Object{"type": body.Type + "_ok"}
	switch {
	case body.Type == "init":
		server.start()
	case body.Type == "read" && body.Key != nil && server.Read != nil:
		reply["value"], err = server.Read(*body.Key)
	case body.Type == "write" && body.Key != nil && server.Write != nil:
		err = server.Write(*body.Key, body.Value)
	case body.Type == "cas" && body.Key != nil && server.Cas != nil:
		err = server.Cas(*body.Key, body.From, body.To)
	case body.Type == "add" && server.Add != nil:
		err = server.Add(body.Element)
	case body.Type == "read" && body.Key == nil && server.ReadAll != nil:
		var elements []int
		elements, err = server.ReadAll()
		reply["value"] = append([]int{}, elements...)
	case body.Type == "txn" && server.Transact != nil:
		reply["txn"], err = server.Transact(body.Txn)
	default:
		err = Unsupported
	}
	if err == nil {
		return reply
	}
	code := Refused(unknown)
	if !errors.As(err, &code) && errors.Is(err, syscall.ECONNREFUSED) {
		code = Unavailable
	}
	return Object{"type": "error", "code": code, "text": err.Error()}
}

// Run answers the requests of a test until stdin ends. describe gets the name of this node, and those of all.
func Run(describe func(name string, names []string) Server) {
	// Servers see relative paths only, which are the same in each run.
	folder := os.Getenv("GLOOMERS_NODE_DIR")
	if folder == "" {
		var err error
		folder, err = os.MkdirTemp("", "node")
		must(err)
	}
	must(os.Chdir(folder))
	var server Server
	var lock sync.Mutex
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var message request
		must(input.Decode(&message))
		if message.Body.Type == "init" {
			server = describe(message.Dest, message.Body.Names)
		}
		go func(server Server) {
			reply := server.perform(message)
			reply["in_reply_to"] = message.Body.ID
			lock.Lock()
			defer lock.Unlock()
			must(json.NewEncoder(os.Stdout).Encode(Object{"src": message.Dest, "dest": message.Src, "body": reply}))
		}(server)
	}
}
