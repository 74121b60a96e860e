package msgtrans_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/net/msgtrans"
)

// An echo server on TCP and WebSocket at the same time, and a request to each.
func Example() {
	server, err := msgtrans.Listen(msgtrans.ServerOptions{Options: msgtrans.Options{
		OnRequest: func(ctx context.Context, r msgtrans.Request) {
			_ = r.Reply(ctx, msgtrans.Message{Payload: r.Payload})
		},
	}}, "tcp://127.0.0.1:0", "ws://127.0.0.1:0/msgtrans")
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, addr := range server.Addrs() {
		client, err := msgtrans.Dial(context.Background(), addr, msgtrans.ClientOptions{})
		if err != nil {
			fmt.Println(err)
			return
		}
		reply, err := client.Request(context.Background(), msgtrans.Message{Payload: []byte("ping")})
		fmt.Printf("%s, %v\n", reply.Payload, err)
		_ = client.Shutdown(context.Background())
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	fmt.Println(server.Shutdown(ctx))
	// Output:
	// ping, <nil>
	// ping, <nil>
	// <nil>
}

// A server sends a request to its client.
func ExampleConn_Request() {
	answered := make(chan string)
	server, err := msgtrans.Listen(msgtrans.ServerOptions{Options: msgtrans.Options{
		OnEvent: func(e msgtrans.Event) {
			if e.Kind != msgtrans.EventOpened {
				return
			}
			go func() { // OnEvent must not block
				reply, err := e.Conn.Request(context.Background(), msgtrans.Message{Biz: 7, Payload: []byte("your name?")})
				answered <- fmt.Sprintf("%s, %v", reply.Payload, err)
			}()
		},
	}}, "tcp://127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	client, err := msgtrans.Dial(context.Background(), server.Addrs()[0], msgtrans.ClientOptions{Options: msgtrans.Options{
		OnRequest: func(ctx context.Context, r msgtrans.Request) {
			_ = r.Reply(ctx, msgtrans.Message{Biz: r.Biz, Payload: []byte("a client")})
		},
	}})
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(<-answered)
	_ = client.Close()
	_ = server.Close()
	// Output: a client, <nil>
}

// A compressed message. The receiver gets it decompressed, and learns how it
// was compressed.
func ExampleClient_Send() {
	got := make(chan string)
	server, err := msgtrans.Listen(msgtrans.ServerOptions{Options: msgtrans.Options{
		OnMessage: func(_ context.Context, _ *msgtrans.Conn, m msgtrans.Message) {
			got <- fmt.Sprintf("%s: %d bytes, route %s", m.Compression, len(m.Payload), m.Ext)
		},
	}}, "tcp://127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	client, err := msgtrans.Dial(context.Background(), server.Addrs()[0], msgtrans.ClientOptions{})
	if err != nil {
		fmt.Println(err)
		return
	}
	err = client.Send(context.Background(), msgtrans.Message{
		Flags:       msgtrans.HasRouteTag,
		Ext:         []byte("eu-west"),
		Compression: msgtrans.Zstd,
		Payload:     make([]byte, 100_000),
	})
	fmt.Println(<-got, err)
	_ = client.Close()
	_ = server.Close()
	// Output: zstd: 100000 bytes, route eu-west <nil>
}

// Handlers by biz_type, and what a caller gets if there is none.
func ExampleMux() {
	const lookUp, store = 7, 8
	var mux msgtrans.Mux
	mux.HandleRequest(lookUp, func(ctx context.Context, r msgtrans.Request) {
		_ = r.Reply(ctx, msgtrans.Message{Biz: r.Biz, Payload: []byte("found")})
	})
	server, err := msgtrans.Listen(msgtrans.ServerOptions{Options: msgtrans.Options{OnRequest: mux.OnRequest, OnMessage: mux.OnMessage}}, "tcp://127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	client, err := msgtrans.Dial(context.Background(), server.Addrs()[0], msgtrans.ClientOptions{})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, biz := range []uint8{lookUp, store} {
		reply, err := client.Request(context.Background(), msgtrans.Message{Biz: biz})
		if err == nil {
			err = mux.Refusal(reply)
		}
		var unknown *msgtrans.UnknownBizError
		switch {
		case errors.As(err, &unknown):
			fmt.Println("no handler for biz_type", unknown.Biz)
		case err != nil:
			fmt.Println(err)
		default:
			fmt.Printf("%s\n", reply.Payload)
		}
	}
	_ = client.Close()
	_ = server.Close()
	// Output:
	// found
	// no handler for biz_type 8
}
