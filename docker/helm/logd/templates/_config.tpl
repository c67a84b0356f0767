{{/* The keys of a TOML table. JSON's scalars and lists are valid TOML, whereas toToml writes 3 as 3.0. */}}
{{- define "logd.table" -}}
{{- range $key, $value := . }}
{{ ternary (toJson $key) $key (contains "." $key) }} = {{ toJson $value }}
{{- end -}}
{{- end -}}

{{/* One broker's logd.toml. Takes a list of the root context, the pod's ordinal and the number of brokers. */}}
{{- define "logd.config" -}}
{{- $root := first . -}}
{{- $ordinal := index . 1 -}}
{{- $values := $root.Values -}}
{{- $name := include "logd.name" $root -}}
{{- $domain := include "logd.domain" $root -}}
{{- $host := printf "%s-%d.%s" $name $ordinal $domain -}}

{{- /* The first three brokers form the cluster, and further ones join through them. */ -}}
{{- $seeds := list -}}
{{- range until (int (min (last .) 3)) -}}
  {{- $seeds = append $seeds (printf "%s-%d.%s:9645" $name . $domain) -}}
{{- end -}}
{{- $sections := dict "node" (dict "seeds" $seeds) "rpc" (dict "advertise" (printf "%s:9645" $host)) -}}

{{- range $index, $rack := ($values.zones).racks -}}
  {{- if eq $index $ordinal }}{{ $_ := set $sections.node "rack" $rack }}{{ end -}}
{{- end -}}
{{- if $values.tls.secretName -}}
  {{- $_ := set $sections "tls" (dict "cert_file" "/etc/logd/tls/tls.crt" "key_file" "/etc/logd/tls/tls.key" "ca_file" "/etc/logd/tls/ca.crt") -}}
  {{- $_ := set $sections.rpc "peers" (list (printf "dns:*.%s" (include "logd.headlessDomain" $root))) -}}
  {{- $_ := set $sections "auth" (dict "mechanisms" $values.auth.mechanisms "super_users" (join ";" $values.auth.superUsers)) -}}
{{- end -}}
{{- if $values.tls.migrating -}}
  {{- $_ := set $sections.tls "mode" "optional" -}}
  {{- $_ := set $sections.rpc "tls" "optional" -}}
  {{- $_ := set $sections.auth "required" false -}}
  {{- $_ := set $sections.auth "acls" "log" -}}
{{- end -}}
{{- if $values.tls.crlSecretName -}}
  {{- $_ := set $sections.tls "crl_file" "/etc/logd/crl/crl.pem" -}}
{{- end -}}
{{- if $values.auth.keytabSecretName -}}
  {{- $_ := set $sections "kerberos" (dict "keytab_file" "/etc/logd/kerberos/keytab") -}}
{{- end -}}
{{- if ($values.remote).credentialsSecretName -}}
  {{- $_ := set $sections "remote" (dict "credentials_file" "/etc/logd/remote/credentials") -}}
{{- end -}}
{{- if ($values.s3).keySecretName -}}
  {{- $_ := set $sections "s3" (dict "key_file" "/etc/logd/s3/key") -}}
{{- end -}}
{{- if include "logd.hasHooks" $root -}}
  {{- $_ := set $sections.node "deployed_hosts_file" "/etc/logd/deployed/hosts" -}}
{{- end -}}
{{- /* Cluster DNS caches a pod's old address for 30 seconds. */ -}}
{{- if not $values.stableAddresses -}}
  {{- $_ := set $sections "balance" (dict "leader_return_delay_ms" 30000) -}}
{{- end -}}
{{- if $values.auth.firstUserSecretName -}}
  {{- $_ := set $sections.auth "first_user_file" "/etc/logd/auth/first-user" -}}
{{- end -}}
{{- if $values.metrics.tokenSecretName -}}
  {{- $_ := set $sections "admin" (dict "token_file" "/etc/logd/metrics/token") -}}
{{- end -}}
{{- if $values.declaredResources.file -}}
  {{- $_ := set $sections "resources" (dict "file" "/etc/logd/resources/resources.toml") -}}
{{- end -}}

{{- $listeners := list (dict "name" "kafka" "addr" (printf "%s:9092" $values.bindAddress) "advertise" (printf "%s:9092" $host)) -}}
{{- range $values.externalListeners -}}
  {{- $port := ternary (add .firstNodePort $ordinal) (int .port) (eq .type "NodePort") -}}
  {{- $listener := dict "name" .name "addr" (printf "%s:%d" $values.bindAddress (int .port)) "advertise" (printf "%s:%d" (index .hosts $ordinal) $port) -}}
  {{- if .tlsSecretName -}}
    {{- $_ := set $listener "cert_file" (printf "/etc/logd/tls-%s/tls.crt" .name) -}}
    {{- $_ := set $listener "key_file" (printf "/etc/logd/tls-%s/tls.key" .name) -}}
  {{- end -}}
  {{- $listeners = append $listeners (mergeOverwrite $listener (.config | default dict)) -}}
{{- end -}}

{{- range $section, $table := mergeOverwrite $sections $values.config }}
[{{ $section }}]
{{- include "logd.table" $table }}
{{- end }}
{{- range $listeners }}
[[kafka.listeners]]
{{- include "logd.table" . }}
{{- end -}}
{{- end -}}
