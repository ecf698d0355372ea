// An echo node with a goroutine per request. From the third request on, it has the bug that its argument names.
package main

import (
	"encoding/json"
	"os"
	"sync"
	"time"
)

type body = map[string]any

type message struct {
	Src  string `json:"src"`
	Dest string `json:"dest"`
	Body body   `json:"body"`
}

var output sync.Mutex

func send(request message, dest string, fields body) {
	output.Lock()
	defer output.Unlock()
	json.NewEncoder(os.Stdout).Encode(message{request.Dest, dest, fields})
}

func reply(request message, fields body) {
	fields["in_reply_to"] = request.Body["msg_id"]
	send(request, request.Src, fields)
}

func handle(request message, number int, bug string) {
	switch {
	case request.Body["type"] == "init":
		reply(request, body{"type": "init_ok"})
	case request.Body["type"] == "rumor":
		for _, peer := range []string{"n0", "n1", "n0", "n1"} {
			send(request, peer, body{"type": "rumor"}) // floods
		}
	case number < 3:
		reply(request, body{"type": "echo_ok", "echo": request.Body["echo"]})
	case bug == "hangs":
		<-make(chan bool) // hangs
	case bug == "lies":
		reply(request, body{"type": "echo_ok", "echo": "wrong"}) // lies
	case bug == "floods":
		send(request, "n0", body{"type": "rumor"})
	case bug == "exits":
		os.Exit(1) // exits
	case bug == "crashes":
		_ = request.Body["echo"].(int) // crashes
	}
}

func main() {
	go func() {
		for {
			time.Sleep(time.Second)
		}
	}()
	decoder := json.NewDecoder(os.Stdin)
	for number := 0; ; number++ {
		var request message
		if decoder.Decode(&request) != nil {
			return
		}
		go handle(request, number, os.Args[1])
	}
}
