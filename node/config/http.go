package config

import (
	"fmt"
	"net/url"
	"strings"
)

// HTTP configures the HTTP port.
type HTTP struct {
	// Listen is the address, or empty if the port is off.
	Listen         string
	MaxConnections int
	// Origins are in the form of the header Origin. "*" stands for all.
	Origins []string
	// SQSStoreUnenforced lets a queue have attributes that have no effect.
	SQSStoreUnenforced bool
	// These bound the requests that follow a job, and a topic.
	MaxStreamReaders, MaxEventStreams int
}

// HTTPByDefault reports whether nobody has set listen_http. Then the broker
// starts without the port if its address is taken.
func (c *Config) HTTPByDefault() bool { return c.values["listen_http"].source == "default" }

// resolveHTTP sets c.HTTP. The tokens must be resolved.
func (c *Config) resolveHTTP() error {
	listen := c.values["listen_http"]
	c.HTTP = HTTP{MaxConnections: int(c.values["http_max_connections"].number)}
	c.HTTP.MaxStreamReaders = int(c.values["http_max_stream_readers"].number)
	c.HTTP.MaxEventStreams = int(c.values["http_max_event_streams"].number)
	c.HTTP.SQSStoreUnenforced = c.values["sqs_store_unenforced"].text == "true"

	// Whoever moves the client port may run several brokers on one machine. And
	// the default must not take a port that the broker opens later.
	client, _ := keyByName("listen_client")
	port := listen.text[max(0, strings.LastIndexByte(listen.text, ':')):]
	isOwn := strings.HasSuffix(c.values["listen_peer"].text, port) || strings.HasSuffix(c.values["listen_admin"].text, port)
	if c.HTTPByDefault() && (c.ListenClient != client.fallback || isOwn) {
		listen.text = "off"
		c.values["listen_http"] = listen
	}
	if listen.text == "off" {
		// The console needs the origins too. A wrong one must not stop a broker
		// that has no HTTP port, because earlier releases ignored it there.
		if err := c.resolveOrigins(); err != nil {
			c.warnf("%v", err)
		}
		return nil
	}
	if err := checkAddr("listen_http", listen.text); err != nil {
		return fmt.Errorf("%w; off switches the port off", err)
	}
	c.HTTP.Listen = listen.text

	if err := c.checkExposure("listen_http", listen.text); err != nil {
		return err
	}
	return c.resolveOrigins()
}

func (c *Config) resolveOrigins() error {
	list := c.values["http_allowed_origins"].text
	if list == unset {
		return nil
	}
	for _, origin := range strings.Fields(strings.ReplaceAll(list, ",", " ")) {
		origin = strings.ToLower(strings.TrimSuffix(origin, "/"))
		u, err := url.Parse(origin)
		switch {
		case origin == "*" && !c.hasTokens():
			return fmt.Errorf("http_allowed_origins: with * and no tokens, any web page could read and delete everything: name the origins, or set users_file")
		case origin == "*":
		case err != nil || u.Host == "" || strings.Contains(u.Host, "*") || origin != u.Scheme+"://"+u.Host:
			return fmt.Errorf("http_allowed_origins: %q is not an origin such as https://app.example.com or http://localhost:3000", origin)
		}
		c.HTTP.Origins = append(c.HTTP.Origins, origin)
	}
	return nil
}
