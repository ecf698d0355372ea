package main

import (
	"fmt"
	"log"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// kafka serves logs that `add` appends to and `read` returns. Each commit of an offset is an entry in another log.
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
		"commit_offsets": func(request object) object {
			for key, offset := range request["offsets"].(object) {
				add("commits of "+key, offset)
			}
			return object{}
		},
		"list_committed_offsets": func(request object) object {
			offsets := object{}
			for _, key := range request["keys"].([]any) {
				highest := -1.0
				for _, offset := range read("commits of " + key.(string)) {
					if offset.(float64) > highest {
						highest = offset.(float64)
						offsets[key.(string)] = offset
					}
				}
			}
			return object{"offsets": offsets}
		},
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
