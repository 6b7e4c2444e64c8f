package chart

import (
	"slices"
	"strings"
	"testing"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
)

func siemValues(changes map[string]any) map[string]any {
	siem := map[string]any{"enabled": true, "url": "https://siem.example/a", "identitySecret": "identity", "headersSecret": "token"}
	for key, value := range changes {
		siem[key] = value
	}
	return map[string]any{"siem": siem}
}

func TestSiemPodHasItsFilesAndNoNodeKeys(t *testing.T) {
	objects, err := render(t, siemValues(map[string]any{"signingSecret": "a", "clientCertificateSecret": "b", "caSecret": "c"}))
	if err != nil {
		t.Fatal(err)
	}
	template := objects["StatefulSet conclave-siem"].(*apps.StatefulSet).Spec.Template
	container := template.Spec.Containers[0]
	files := 0
	for _, argument := range container.Args {
		if _, path, _ := strings.Cut(argument, "="); strings.HasPrefix(path, "/") {
			files++
			holdsFile := func(mount core.VolumeMount) bool { return strings.HasPrefix(path, mount.MountPath+"/") }
			if !slices.ContainsFunc(container.VolumeMounts, holdsFile) {
				t.Errorf("%s is not mounted", path)
			}
		}
	}
	if files != 9 {
		t.Errorf("unexpected arguments: %v", container.Args)
	}
	nodeCA := template.Spec.Volumes[0].Secret
	if nodeCA.SecretName != "conclave-0" || len(nodeCA.Items) != 1 || nodeCA.Items[0].Key != "node-ca.pem" {
		t.Errorf("the pod can read a node's keys: %+v", nodeCA)
	}
	if template.Labels["app.kubernetes.io/name"] == nodes(t, objects).Spec.Template.Labels["app.kubernetes.io/name"] {
		t.Error("the nodes' Services select the pod")
	}
}

func TestSiemCertificateComesFromCertManager(t *testing.T) {
	values := siemValues(map[string]any{"identitySecret": ""})
	values["certificates"] = map[string]any{"from": "cert-manager"}
	values["seal"] = map[string]any{"secret": "conclave-seal"}
	objects, err := render(t, values)
	if err != nil || objects["Certificate conclave-siem"] == nil {
		t.Fatalf("no certificate: %v", err)
	}
}

func TestIncompleteSiemValuesAreRejected(t *testing.T) {
	for _, changes := range []map[string]any{
		{"url": ""}, {"url": "http://siem.example"}, {"format": "syslog"}, {"identitySecret": ""}, {"headersSecret": ""},
	} {
		if _, err := render(t, siemValues(changes)); err == nil {
			t.Errorf("%v was accepted", changes)
		}
	}
}
