// An OpenID provider that issues JWT access tokens for client credentials: node provider.mjs SETTINGS_JSON
// Every start signs with new keys. Its settings are described in provider.py.
import { generateKeyPairSync, randomUUID } from 'node:crypto';
import fs from 'node:fs';
import http from 'node:http';
import https from 'node:https';

const { modules, issuer, port, tlsPort, cert, key, secret, clients } = JSON.parse(process.argv[2]);
const { default: Provider } = await import(`${modules}/node_modules/oidc-provider/lib/index.js`);

const signingKey = (...type) => ({ ...generateKeyPairSync(...type).privateKey.export({ format: 'jwk' }), kid: randomUUID(), use: 'sig' });

const provider = new Provider(issuer, {
  jwks: { keys: [signingKey('rsa', { modulusLength: 2048 }), signingKey('ec', { namedCurve: 'P-256' })] },
  clients: Object.keys(clients).map(id => ({ client_id: id, client_secret: secret, grant_types: ['client_credentials'], redirect_uris: [], response_types: [] })),
  ttl: { ClientCredentials: (_context, _token, client) => clients[client.clientId].seconds },
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      enabled: true,
      defaultResource: () => 'urn:logd',
      getResourceServerInfo: (_context, _resource, client) => {
        const { audience, algorithm } = clients[client.clientId];
        return { scope: '', audience, accessTokenFormat: 'jwt', jwt: { sign: { alg: algorithm } } };
      },
    },
  },
});

https.createServer({ cert: fs.readFileSync(cert), key: fs.readFileSync(key) }, provider.callback()).listen(tlsPort, '127.0.0.1', () => {
  http.createServer(provider.callback()).listen(port, '127.0.0.1', () => console.log('listening'));
});
