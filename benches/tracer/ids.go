// Generates unique IDs with the system calls of a node on Maelstrom's library: it starts a goroutine for each request,
// logs every message, and writes a reply and its newline separately.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
)

type message struct {
	Src  string         `json:"src"`
	Dest string         `json:"dest"`
	Body map[string]any `json:"body"`
}

var output sync.Mutex

func answer(request message, number int) {
	body := map[string]any{"type": request.Body["type"].(string) + "_ok", "in_reply_to": request.Body["msg_id"]}
	if request.Body["type"] == "generate" {
		body["id"] = fmt.Sprint(request.Dest, "-", number)
	}
	line, _ := json.Marshal(message{request.Dest, request.Src, body})
	output.Lock()
	defer output.Unlock()
	log.Printf("Sent %s", line)
	os.Stdout.Write(line)
	os.Stdout.Write([]byte{'\n'})
}

func main() {
	input := bufio.NewScanner(os.Stdin)
	for number := 0; input.Scan(); number++ {
		var request message
		if err := json.Unmarshal(input.Bytes(), &request); err != nil {
			log.Fatal(err)
		}
		log.Printf("Received %s", input.Bytes())
		go answer(request, number)
	}
}
