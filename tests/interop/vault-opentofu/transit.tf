# The transit resources and data sources of Terraform's Vault provider.

terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}

variable "min_decryption_version" { default = 1 }

# A ciphertext of an earlier run. By default, that of this run is decrypted.
variable "ciphertext" { default = null }

resource "vault_transit_secret_cache_config" "cache" {
  backend = "transit"
  size    = 500
}

# Convergent, because the data source encrypts again in every plan.
resource "vault_transit_secret_backend_key" "orders" {
  backend                = "transit"
  name                   = "orders"
  derived                = true
  convergent_encryption  = true
  deletion_allowed       = true
  min_decryption_version = var.min_decryption_version
}

resource "vault_transit_secret_backend_key" "others" {
  for_each               = toset(["chacha20-poly1305", "ecdsa-p256", "ed25519", "hmac", "rsa-2048"])
  backend                = "transit"
  name                   = each.key
  type                   = each.key
  key_size               = each.key == "hmac" ? 64 : null
  auto_rotate_period     = 86400
  exportable             = true
  allow_plaintext_backup = true
  deletion_allowed       = true
}

data "vault_transit_encrypt" "card" {
  backend   = "transit"
  key       = vault_transit_secret_backend_key.orders.name
  context   = "tenant"
  plaintext = "a card number"
}

data "vault_transit_decrypt" "card" {
  backend    = "transit"
  key        = vault_transit_secret_backend_key.orders.name
  context    = "tenant"
  ciphertext = coalesce(var.ciphertext, data.vault_transit_encrypt.card.ciphertext)
}

output "ciphertext" {
  value = data.vault_transit_encrypt.card.ciphertext
}

output "plaintext" {
  value     = data.vault_transit_decrypt.card.plaintext
  sensitive = true
}
