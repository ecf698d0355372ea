// etcd as a node of lin-kv in virtual time, where each node has an address: go build -o node adapter.go etcd.go
package main

import (
	"os"
	"strconv"
	"strings"
)

// text is written as Base64, as etcd wants it.
func text(number int) []byte { return []byte(strconv.Itoa(number)) }

type answer struct {
	Kvs       []struct{ Value []byte }
	Succeeded bool
}

func etcd(name string, names []string) Server {
	program, url := os.Getenv("ETCD"), "http://"+name
	if program == "" {
		program = "etcd"
	}
	var peers []string
	for _, peer := range names {
		peers = append(peers, peer+"=http://"+peer+":2380")
	}
	call := func(path string, body Object, into *answer) error { return Post(url+":2379/v3/kv/"+path, body, into) }
	return Server{
		Command: []string{
			program, "--name", name, "--data-dir", "etcd", "--initial-cluster", strings.Join(peers, ","),
			"--listen-peer-urls", "http://0.0.0.0:2380", "--initial-advertise-peer-urls", url + ":2380",
			"--listen-client-urls", "http://0.0.0.0:2379", "--advertise-client-urls", url + ":2379",
		},
		Healthy: func() error { return call("range", Object{"key": text(0)}, &answer{}) },
		Read: func(key int) (int, error) {
			var found answer
			if err := call("range", Object{"key": text(key)}, &found); err != nil {
				return 0, err
			}
			if len(found.Kvs) == 0 {
				return 0, NoSuchKey
			}
			return strconv.Atoi(string(found.Kvs[0].Value))
		},
		Write: func(key, value int) error {
			return call("put", Object{"key": text(key), "value": text(value)}, &answer{})
		},
		Cas: func(key, old, new int) error {
			var done answer
			isOld := Object{"key": text(key), "target": "VALUE", "value": text(old)}
			put := Object{"requestPut": Object{"key": text(key), "value": text(new)}}
			err := call("txn", Object{"compare": []Object{isOld}, "success": []Object{put}}, &done)
			if err == nil && !done.Succeeded {
				return OtherValue
			}
			return err
		},
	}
}

func main() { Run(etcd) }
