// An echo node that fills its heap so quickly that the garbage collector runs after every few requests.
package main

import (
	"encoding/json"
	"fmt"
	"os"
)

var garbage []byte

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var request struct {
			Src, Dest string
			Body      map[string]any
		}
		if input.Decode(&request) != nil {
			return
		}
		for i := 0; i < 64; i++ {
			garbage = make([]byte, 16<<10)
		}
		body := request.Body
		body["type"], body["in_reply_to"] = fmt.Sprint(body["type"], "_ok"), body["msg_id"]
		output.Encode(map[string]any{"src": request.Dest, "dest": request.Src, "body": body})
	}
}
