package main

import "testing"

func TestPrefixSelectsPool(t *testing.T) {
	for key, want := range map[string]string{"eu/ann": "eu", "us/bob": "", "europe": "", "": ""} {
		if got := poolOf(key); got != want {
			t.Errorf("poolOf(%q) = %q, want %q", key, got, want)
		}
	}
}
