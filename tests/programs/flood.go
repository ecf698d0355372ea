// Broadcast by flooding the topology, without acknowledgements: 27 messages per operation in challenge 3d. As with
// Maelstrom's library, each message has a goroutine and is logged.
package main

import (
	"bufio"
	"encoding/json"
	"log"
	"os"
	"sync"
)

type message struct {
	Src  string         `json:"src"`
	Dest string         `json:"dest"`
	Body map[string]any `json:"body"`
}

var (
	lock       sync.Mutex
	me         string
	neighbours []any
	all        = []any{}
	seen       = map[any]bool{}
)

func send(dest string, body map[string]any) {
	line, _ := json.Marshal(message{me, dest, body})
	log.Printf("sent %s", line)
	os.Stdout.Write(append(line, '\n'))
}

func handle(m message) {
	lock.Lock()
	defer lock.Unlock()
	reply := map[string]any{"type": m.Body["type"].(string) + "_ok", "in_reply_to": m.Body["msg_id"]}
	switch m.Body["type"] {
	case "init":
		me = m.Body["node_id"].(string)
	case "topology":
		neighbours = m.Body["topology"].(map[string]any)[me].([]any)
	case "read":
		reply["messages"] = all
	case "broadcast":
		if value := m.Body["message"]; !seen[value] {
			seen[value] = true
			all = append(all, value)
			for _, neighbour := range neighbours {
				if neighbour != m.Src {
					send(neighbour.(string), map[string]any{"type": "broadcast", "message": value})
				}
			}
		}
	}
	if m.Body["msg_id"] != nil {
		send(m.Src, reply)
	}
}

func main() {
	input := bufio.NewScanner(os.Stdin)
	var handlers sync.WaitGroup
	for input.Scan() {
		log.Printf("received %s", input.Bytes())
		var m message
		if json.Unmarshal(input.Bytes(), &m) != nil {
			os.Exit(1)
		}
		handlers.Add(1)
		go func() { defer handlers.Done(); handle(m) }()
	}
	handlers.Wait()
}
