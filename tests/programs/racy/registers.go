package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
)

// registers keeps its values in an HTTP server of the same process. A cas is a GET and then a PUT.
func registers() handlers {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	var values sync.Map
	go http.Serve(listener, http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		if request.Method == http.MethodPut {
			value, _ := io.ReadAll(request.Body)
			values.Store(request.URL.Path, value)
		} else if value, found := values.Load(request.URL.Path); found {
			response.Write(value.([]byte))
		}
	}))
	call := func(method string, key, value any) string {
		url := fmt.Sprintf("http://%s/%v", listener.Addr(), key)
		request, err := http.NewRequest(method, url, strings.NewReader(fmt.Sprint(value)))
		check(err)
		response, err := http.DefaultClient.Do(request)
		check(err)
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		check(err)
		return string(text)
	}
	return handlers{
		"read": func(request object) object {
			value, err := strconv.Atoi(call(http.MethodGet, request["key"], ""))
			if err != nil {
				return object{"type": "error", "code": 20}
			}
			return object{"value": value}
		},
		"write": func(request object) object {
			defer guard()()
			call(http.MethodPut, request["key"], request["value"])
			return nil
		},
		"cas": func(request object) object {
			defer guard()()
			if call(http.MethodGet, request["key"], "") != fmt.Sprint(request["from"]) {
				return object{"type": "error", "code": 22}
			}
			call(http.MethodPut, request["key"], request["to"])
			return nil
		},
	}
}
