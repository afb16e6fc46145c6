// Command consulclient uses the Consul API at the address in its argument. It registers a service, prints the
// passing instances of "web" until SIGTERM, and then takes its own registration through every health state.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"reflect"
	"syscall"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"
)

const (
	serviceID = "worker-1"
	checkID   = "service:" + serviceID
)

func main() {
	address := os.Args[1]
	client, err := api.NewClient(&api.Config{Address: address})
	must(err)
	register(client)
	watchUntilTerminated(address)
	changeHealth(client)

	must(client.Agent().ServiceDeregister(serviceID))
	expect("instances after deregistration", len(workers(client)), 0)
	expect("heartbeat fails after deregistration", client.Agent().UpdateTTL(checkID, "", api.HealthPassing) != nil, true)
}

func register(client *api.Client) {
	service := api.AgentServiceRegistration{
		ID: serviceID, Name: "worker", Address: "127.0.0.1", Port: 7001,
		Tags:            []string{"b", "a"},
		Meta:            map[string]string{"version": "2"},
		Weights:         &api.AgentWeights{Passing: 7, Warning: 2},
		TaggedAddresses: map[string]api.ServiceAddress{"grpc": {Address: "grpc://127.0.0.1:7002", Port: 7002}},
		Check:           &api.AgentServiceCheck{TTL: "10m", DeregisterCriticalServiceAfter: "10m"},
	}
	must(client.Agent().ServiceRegister(&service))
	expectHealth(client, api.HealthCritical)
	must(client.Agent().UpdateTTL(checkID, "started", api.HealthPassing))

	stored, _, err := client.Agent().Service(serviceID, nil)
	must(err)
	expect("tags", stored.Tags, service.Tags)
	expect("weights", stored.Weights, *service.Weights)
	expect("tagged address", stored.TaggedAddresses["grpc"], service.TaggedAddresses["grpc"])

	entries, meta, err := client.Catalog().Service("worker", "a", &api.QueryOptions{Filter: `ServiceMeta.version == "2"`})
	must(err)
	expect("catalog entries", len(entries), 1)
	expect("known leader", meta.KnownLeader, true)
	peers, err := client.Status().Peers()
	must(err)
	expect("peers", len(peers), 3)
}

func watchUntilTerminated(address string) {
	plan, err := watch.Parse(map[string]any{"type": "service", "service": "web", "passingonly": true})
	must(err)
	plan.Handler = func(_ uint64, result any) {
		line := "backends:"
		for _, entry := range result.([]*api.ServiceEntry) {
			line += fmt.Sprintf(" %s:%d", entry.Service.Address, entry.Service.Port)
		}
		fmt.Println(line)
	}
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	context.AfterFunc(terminated, plan.Stop)
	must(plan.Run(address))
}

func changeHealth(client *api.Client) {
	expectHealth(client, api.HealthPassing)
	for _, status := range []string{api.HealthWarning, api.HealthCritical, api.HealthPassing} {
		must(client.Agent().UpdateTTL(checkID, "", status))
		expectHealth(client, status)
	}
	must(client.Agent().EnableServiceMaintenance(serviceID, "upgrade"))
	expectHealth(client, api.HealthMaint)
	must(client.Agent().DisableServiceMaintenance(serviceID))
	expectHealth(client, api.HealthPassing)
}

func workers(client *api.Client) []*api.ServiceEntry {
	entries, _, err := client.Health().Service("worker", "", false, &api.QueryOptions{RequireConsistent: true})
	must(err)
	return entries
}

func expectHealth(client *api.Client, status string) {
	entries := workers(client)
	expect("instances", len(entries), 1)
	expect("health", entries[0].Checks.AggregatedStatus(), status)
}

func expect[T any](name string, got, want T) {
	if !reflect.DeepEqual(got, want) {
		log.Panicf("%s: got %v, want %v", name, got, want)
	}
}

func must(err error) {
	if err != nil {
		log.Panic(err)
	}
}
