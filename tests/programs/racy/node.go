// Racy nodes in Go, on a library like Maelstrom's: a goroutine for each request, and blocking calls.
//
// The first argument names the node. A last argument "fixed" selects its correct version.
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"
	"sync"
)

type object = map[string]any

type message struct {
	Src  string `json:"src"`
	Dest string `json:"dest"`
	Body object `json:"body"`
}

type handlers map[string]func(request object) object

var (
	fixed   = os.Args[len(os.Args)-1] == "fixed"
	name    string
	library sync.Mutex
	lastID  float64
	pending = map[float64]chan object{}
	section sync.Mutex
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// guard begins a critical section in the fixed version only, and returns the function that ends it.
func guard() func() {
	if !fixed {
		return func() {}
	}
	section.Lock()
	return section.Unlock
}

func send(dest string, body object) {
	library.Lock()
	defer library.Unlock()
	check(json.NewEncoder(os.Stdout).Encode(message{name, dest, body}))
}

// kv calls lin-kv and waits for the reply.
func kv(body object) object {
	reply := make(chan object, 1)
	library.Lock()
	lastID++
	body["msg_id"], pending[lastID] = lastID, reply
	library.Unlock()
	send("lin-kv", body)
	return <-reply
}

// update replaces a value in lin-kv and returns the former one. Only the fixed version notices a concurrent update.
func update(key string, empty any, change func(any) any) any {
	for {
		old := load(key, empty)
		request := object{"type": "write", "key": key, "value": change(old)}
		if fixed {
			request = object{"type": "cas", "key": key, "from": old, "to": change(old), "create_if_not_exists": true}
		}
		if kv(request)["type"] != "error" {
			return old
		}
	}
}

func load(key string, empty any) any {
	if value, found := kv(object{"type": "read", "key": key})["value"]; found {
		return value
	}
	return empty
}

func answer(node handlers, request message) {
	kind := request.Body["type"].(string)
	reply := object{"type": kind + "_ok", "in_reply_to": request.Body["msg_id"]}
	if handler := node[kind]; handler != nil {
		for field, value := range handler(request.Body) {
			reply[field] = value
		}
	}
	send(request.Src, reply)
}

func main() {
	node := map[string]func() handlers{
		"counter": counter, "kafka-kv": kafkaInService, "kafka": kafkaInMemory, "registers": registers,
	}[os.Args[1]]()
	for input := json.NewDecoder(bufio.NewReader(os.Stdin)); input.More(); {
		var received message
		check(input.Decode(&received))
		library.Lock()
		name = received.Dest
		if id, isReply := received.Body["in_reply_to"].(float64); isReply {
			pending[id] <- received.Body
			delete(pending, id)
		} else {
			go answer(node, received)
		}
		library.Unlock()
	}
}
