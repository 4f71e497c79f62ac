package main

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3client"
)

// An embedded etcd, called without gRPC.
type etcd struct {
	*embed.Etcd
	client *clientv3.Client
}

func startEtcd(p params) (member, error) {
	var all []string
	for at, address := range p.Addresses {
		all = append(all, fmt.Sprintf("n%d=http://%s", at+1, address))
	}
	peer, client := []url.URL{{Scheme: "http", Host: p.Addresses[p.NodeID-1]}}, []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	config := embed.NewConfig()
	config.Name, config.Dir, config.InitialCluster = fmt.Sprintf("n%d", p.NodeID), p.Directory, strings.Join(all, ",")
	config.ListenPeerUrls, config.AdvertisePeerUrls = peer, peer
	config.ListenClientUrls, config.AdvertiseClientUrls = client, client
	config.QuotaBackendBytes, config.LogLevel = 8<<30, "fatal"
	server, err := embed.StartEtcd(config)
	if err != nil {
		return nil, err
	}
	<-server.Server.ReadyNotify()
	return &etcd{server, v3client.New(server.Server)}, nil
}

func (e *etcd) put(key, value string, limit time.Duration) error {
	limited, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	_, err := e.client.Put(limited, key, value)
	if err != nil && strings.Contains(err.Error(), "too many requests") {
		return errRejected
	}
	return err
}

func (e *etcd) get(key string) error {
	_, err := e.client.Get(context.Background(), key)
	return err
}

func (e *etcd) status() (bool, uint64) {
	return e.Server.Leader() == e.Server.MemberID(), e.Server.Term()
}
