package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// kafka serves logs that `add` appends to and `read` returns. It commits no offsets.
func kafka(add func(key string, msg any) int, read func(key string) []any) handlers {
	return handlers{
		"send": func(request object) object {
			return object{"offset": add(request["key"].(string), request["msg"])}
		},
		"poll": func(request object) object {
			msgs := object{}
			for key, first := range request["offsets"].(object) {
				pairs, all := [][]any{}, read(key)
				for offset := int(first.(float64)); offset < len(all); offset++ {
					pairs = append(pairs, []any{offset, all[offset]})
				}
				msgs[key] = pairs
			}
			return object{"msgs": msgs}
		},
		"list_committed_offsets": func(object) object { return object{"offsets": object{}} },
	}
}

// kafkaInService keeps each log in one value of lin-kv.
func kafkaInService() handlers {
	add := func(key string, msg any) int {
		return len(update(key, []any{}, func(old any) any { return append(old.([]any), msg) }).([]any))
	}
	return kafka(add, func(key string) []any { return load(key, []any{}).([]any) })
}

// kafkaInMemory locks each access to its map, but lets go of the lock between choosing an offset and appending. It then
// does what the second argument names.
func kafkaInMemory() handlers {
	journal, err := os.Create(filepath.Join(os.Getenv("GLOOMERS_NODE_DIR"), "journal"))
	check(err)
	between := map[string]func(string){
		"fsync": func(line string) { fmt.Fprintln(journal, line); check(journal.Sync()) },
		"log":   func(line string) { log.Print(line) },
		"sleep": func(string) { time.Sleep(100 * time.Microsecond) },
	}[os.Args[2]]
	var lock sync.Mutex
	logs := map[string][]any{}
	read := func(key string) []any {
		lock.Lock()
		defer lock.Unlock()
		return logs[key]
	}
	add := func(key string, msg any) int {
		defer guard()()
		offset := len(read(key))
		between(fmt.Sprintln(key, offset, msg))
		lock.Lock()
		defer lock.Unlock()
		logs[key] = append(logs[key], msg)
		return offset
	}
	return kafka(add, read)
}
