package chart

import (
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

// Values for auto-unseal and scheduled backups. `config check` is run on them, so every address is on loopback.
func unattended() map[string]any {
	return map[string]any{
		"seal": map[string]any{
			"from": "slots",
			"transit": map[string]any{"vault": map[string]any{
				"address": "https://127.0.0.1:1", "key": "seal", "auth": "kubernetes", "role": "conclave",
			}},
			"awskms": map[string]any{"main": map[string]any{
				"key": "arn:aws:kms:eu-west-1:111122223333:key/12ab", "endpoint": "https://127.0.0.1:1",
			}},
			"command": map[string]any{"hsm": map[string]any{
				"program": "/bin/false", "args": []any{"a \"b\" <c>"}, "timeout_ms": 5000.0,
				"environment": map[string]any{"MODULE_CONF": "/etc/module.conf"},
			}},
		},
		"backup":            map[string]any{"to": "s3://bucket/backups", "every": "1h", "keep": 48.0, "bytes_per_s": 16777216.0},
		"aws":               map[string]any{"credentials": "environment", "region": "eu-west-1"},
		"s3":                map[string]any{"endpoint": "https://127.0.0.1:1"},
		"credentialsSecret": "conclave-credentials",
		"serviceAccount":    map[string]any{"annotations": map[string]any{"eks.amazonaws.com/role-arn": "a-role"}},
		"leaderService":     map[string]any{"enabled": true},
	}
}

func standby() map[string]any {
	return map[string]any{"crossRegion": map[string]any{
		"domain":  "west.example.org",
		"peers":   []any{map[string]any{"name": "east-0", "address": "east-0.east.example.org:8201"}},
		"standby": true,
	}}
}

func TestAutoUnsealNeedsNoSealKeyAndOnlyTheNodeGetsCredentials(t *testing.T) {
	objects, err := render(t, unattended())
	if err != nil {
		t.Fatal(err)
	}
	if text := objects["ConfigMap conclave"].(*core.ConfigMap).Data["node.toml"]; strings.Contains(text, "key_file") {
		t.Error(text)
	}
	pod := nodes(t, objects).Spec.Template
	mounts := map[string]bool{}
	for _, container := range pod.Spec.Containers {
		for _, mount := range container.VolumeMounts {
			mounts[container.Name+" "+mount.Name] = true
		}
	}
	if !mounts["conclave credentials"] || !mounts["conclave kubernetes"] || mounts["leader-label credentials"] {
		t.Errorf("%v", mounts)
	}
	account := objects["ServiceAccount conclave"].(*core.ServiceAccount)
	if account.Annotations["eks.amazonaws.com/role-arn"] != "a-role" || pod.Annotations["eks.amazonaws.com/skip-containers"] != "leader-label" {
		t.Errorf("%v, %v", account.Annotations, pod.Annotations)
	}
	if _, exists := objects["ClusterRoleBinding secrets:conclave:auth-delegator"]; exists {
		t.Error("a login to Vault needs no permission in Kubernetes")
	}
}

func TestAStandbyIsReachableAndReadyWithoutAVote(t *testing.T) {
	objects, err := render(t, standby())
	if err != nil {
		t.Fatal(err)
	}
	node := nodes(t, objects).Spec.Template.Spec.Containers[0]
	if path := node.ReadinessProbe.HTTPGet.Path; path != "/conclave/v1/health" {
		t.Error(path)
	}
	// Kubernetes expands only variables that are defined earlier.
	if node.Env[0].Name != "CONCLAVE_NODE_NAME" || node.Env[1].Value != "$(CONCLAVE_NODE_NAME).west.example.org:8201" {
		t.Errorf("%+v", node.Env)
	}
	service := objects["Service conclave-2"].(*core.Service).Spec
	if !service.PublishNotReadyAddresses || service.Selector["statefulset.kubernetes.io/pod-name"] != "conclave-2" {
		t.Errorf("%+v", service)
	}
	if text := objects["ConfigMap conclave"].(*core.ConfigMap).Data["node.toml"]; !strings.Contains(text, "[\n    { name = \"east-0\"") {
		t.Errorf("a pod could bootstrap a cluster: %s", text)
	}
}

func TestMaintenanceRunsNoNode(t *testing.T) {
	objects, err := render(t, map[string]any{"maintenance": true})
	if err != nil {
		t.Fatal(err)
	}
	if node := nodes(t, objects).Spec.Template.Spec.Containers[0]; len(node.Args) > 0 || node.Command[0] != "sh" {
		t.Errorf("%v %v", node.Command, node.Args)
	}
}

func TestIncompleteUnattendedValuesAreRejected(t *testing.T) {
	ownName := []any{map[string]any{"name": "conclave-0", "address": "a:1"}}
	certManager := standby()
	certManager["certificates"] = map[string]any{"from": "cert-manager"}
	certManager["seal"] = map[string]any{"secret": "conclave-seal"}
	for message, values := range map[string]map[string]any{
		"needs a key":             {"seal": map[string]any{"from": "slots"}},
		"has no default":          {"backup": map[string]any{"to": "s3://bucket"}},
		"needs crossRegion.peers": {"crossRegion": map[string]any{"standby": true}},
		"another release name":    {"crossRegion": map[string]any{"peers": ownName}},
		"would create new CAs":    certManager,
	} {
		if _, err := render(t, values); err == nil || !strings.Contains(err.Error(), message) {
			t.Errorf("%s: %v", message, err)
		}
	}
}
