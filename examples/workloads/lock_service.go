// A client for examples/lock_service.rs, with `-w mutex`.
package main

import (
	"errors"
	"time"
)

// The service replies with this code, Maelstrom's precondition-failed, if another owner holds the lock.
const held = 22

func main() {
	holds := 0
	Run(Workload{Main: func(c *Client) {
		var lock struct{ Token int }
		acquired := c.Do("acquire", "door", func() (any, error) {
			return nil, insist(c, Object{"type": "lock", "name": "door", "owner": c.Name}, &lock)
		})
		if !acquired {
			return
		}
		// Some holds outlast a fault, which exposes a service that forgets the holder.
		if holds++; holds%5 == 0 {
			time.Sleep(2 * time.Second)
		}
		time.Sleep(50 * time.Millisecond)
		c.Do("release", "door", func() (any, error) {
			return nil, insist(c, Object{"type": "unlock", "name": "door", "token": lock.Token}, nil)
		})
	}})
}

// insist tries one node after another until the service has decided. A client that gave up on an indeterminate
// request might block the lock forever. Both requests are idempotent, so repeating them is safe.
func insist(c *Client, request Object, reply any) error {
	for attempt := 0; ; attempt++ {
		err := c.RPC(c.Nodes[(c.Index+attempt)%len(c.Nodes)], request, reply)
		var refusal NodeError
		if err == nil || errors.As(err, &refusal) && refusal.Code == held {
			return err
		}
		time.Sleep(50 * time.Millisecond)
	}
}
