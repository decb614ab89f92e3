package main

import "testing"

func TestKeepsATenantOnOneShard(t *testing.T) {
	if ann, bob := shardOf("acme:ann", 1024), shardOf("acme/bob", 1024); ann != bob {
		t.Errorf("the tenant is on shards %d and %d", ann, bob)
	}
}

// Stored keys must stay on their shards, so pin a few results.
func TestPlacementIsStable(t *testing.T) {
	for key, want := range map[string]uint32{"acme:ann": 431, "globex": 142, "müller/1": 860, "": 453} {
		if got := shardOf(key, 1024); got != want {
			t.Errorf("shardOf(%q) = %d, want %d", key, got, want)
		}
	}
}
