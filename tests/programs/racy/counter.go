package main

import "sync"

// counter keeps its total in lin-kv, under a lock that other nodes know nothing of.
func counter() handlers {
	var local sync.Mutex
	return handlers{
		"add": func(request object) object {
			local.Lock()
			defer local.Unlock()
			update("total", 0.0, func(old any) any { return old.(float64) + request["delta"].(float64) })
			return nil
		},
		"read": func(object) object { return object{"value": load("total", 0.0)} },
	}
}
