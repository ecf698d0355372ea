// A broadcast node that forwards values forever: to all peers with the argument `grows`, or else to the next node.
package main

import (
	"encoding/json"
	"os"
	"sync"
)

type request struct {
	Src, Dest string
	Body      struct {
		Type    string
		Message int
		ID      *int     `json:"msg_id"`
		Nodes   []string `json:"node_ids"`
	}
}

var (
	lock   sync.Mutex
	peers  []string
	values = map[int]bool{}
)

func send(src, dest string, body map[string]any) {
	json.NewEncoder(os.Stdout).Encode(map[string]any{"src": src, "dest": dest, "body": body})
}

func handle(message request) {
	lock.Lock()
	defer lock.Unlock()
	me, body := message.Dest, message.Body
	reply := map[string]any{"type": body.Type + "_ok", "in_reply_to": body.ID}
	switch body.Type {
	case "init":
		for index, node := range body.Nodes {
			next := body.Nodes[(index+1)%len(body.Nodes)]
			if node == me || os.Args[1] == "grows" && next != me {
				peers = append(peers, next)
			}
		}
	case "read":
		list := []int{}
		for value := range values {
			list = append(list, value)
		}
		reply["messages"] = list
	case "broadcast":
		values[body.Message] = true
		for _, peer := range peers {
			send(me, peer, map[string]any{"type": "broadcast", "message": body.Message})
		}
	}
	if body.ID != nil {
		send(me, message.Src, reply)
	}
}

func main() {
	input := json.NewDecoder(os.Stdin)
	for {
		var message request
		if input.Decode(&message) != nil {
			return
		}
		go handle(message)
	}
}
