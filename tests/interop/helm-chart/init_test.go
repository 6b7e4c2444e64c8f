package chart

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chartutil"
	core "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// Renders the values that `conclave init` wrote to each of INIT_DIRECTORIES, and mounts its Secrets as the pod conclave-2 does.
// The pod's /etc/conclave goes to DIRECTORY/pod, with its variables in variables.json.
func TestValuesAndSecretsFromInit(t *testing.T) {
	directories := filepath.SplitList(os.Getenv("INIT_DIRECTORIES"))
	if len(directories) == 0 {
		t.Skip("INIT_DIRECTORIES is not set")
	}
	for _, directory := range directories {
		values, err := chartutil.ReadValuesFile(filepath.Join(directory, "helm/values.yaml"))
		if err != nil {
			t.Fatal(err)
		}
		objects, err := render(t, values.AsMap())
		if err != nil {
			t.Fatal(err)
		}
		set, secrets, pod := nodes(t, objects), readSecrets(t, directory), filepath.Join(directory, "pod")
		mountKeys(t, set, secrets, "conclave-2", filepath.Join(pod, "keys"))
		for _, volume := range set.Spec.Template.Spec.Volumes {
			if volume.Secret == nil {
				continue
			}
			if len(secrets[volume.Secret.SecretName]) == 0 {
				t.Fatalf("%s has no Secret %s", directory, volume.Secret.SecretName)
			}
			for name, content := range secrets[volume.Secret.SecretName] {
				writeFile(t, filepath.Join(pod, volume.Name, name), content)
			}
		}
		files := objects["ConfigMap conclave"].(*core.ConfigMap).Data
		writeFile(t, filepath.Join(pod, "node.toml"), []byte(files["node.toml"]))
		writeFile(t, filepath.Join(pod, "grants/grants.toml"), []byte(files["grants.toml"]))
		variables := map[string]string{}
		for _, variable := range set.Spec.Template.Spec.Containers[0].Env {
			variables[variable.Name] = strings.ReplaceAll(variable.Value, "$$", "$")
		}
		encoded, err := json.Marshal(variables)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(pod, "variables.json"), encoded)
	}
}

func readSecrets(t *testing.T, directory string) map[string]map[string][]byte {
	t.Helper()
	paths, _ := filepath.Glob(filepath.Join(directory, "helm/certificates/*.yaml"))
	shared, _ := filepath.Glob(filepath.Join(directory, "helm/credentials.yaml"))
	secrets := map[string]map[string][]byte{}
	for _, path := range append(paths, shared...) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, document := range strings.Split(string(text), "\n---\n") {
			var secret core.Secret
			if err := yaml.UnmarshalStrict([]byte(document), &secret); err != nil {
				t.Fatalf("%s: %v", path, err)
			}
			if secret.Kind != "Secret" || secret.Namespace != "secrets" {
				t.Fatalf("%s has a %s in %q", path, secret.Kind, secret.Namespace)
			}
			secrets[secret.Name] = secret.Data
		}
	}
	return secrets
}

func writeFile(t *testing.T, path string, content []byte) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}
